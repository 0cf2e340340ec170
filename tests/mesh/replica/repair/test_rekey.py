"""Rekeying a home: which entries stay, which are set aside, and when the old log is ended."""

from __future__ import annotations

import pytest
from attrs import evolve

from capability import ops as ops_of
from capability.data_body import decode_data, parse_op
from capability.entry import KIND_DATA, LANE_DATA, Entry, decode_signed_header, verify_entry
from capability.ids import session_id
from capability.lane import Lane
from crdt.codec import decode, encode
from crdt.hlc import pack
from mesh.core.errors import StorageError
from mesh.core.limits import SKEW_MS_MAX
from mesh.core.records import PutEntry, PutMeta, PutPeer, PutProof
from mesh.core.writes import Increment
from mesh.replica.repair import rekey
from mesh.replica.repair.rebuild import Remains
from mesh.replica.repair.recovery import META_BLOCKED, META_KEPT, META_RECOVER, encode_set_aside
from mesh.replica.repair.reissue import META_REISSUE, META_REISSUED, META_STRANDED
from mesh.replica.repair.rekey import RetiredKeyData
from mesh.replica.repair.rekeyed_rows import META_STRANDED_ROWS
from mesh.replica.write.pending import Row
from tests.mesh.replica.hand import put
from tests.mesh.replica.stage import Stage
from tests.mesh.replica.world import TODAY_MS

WALL_MS = TODAY_MS + 60_000
AHEAD = pack(WALL_MS + SKEW_MS_MAX, 0) + 1
ALL_SENT = encode((99, 99))


class Home:
    """The home of Bob's old key: the mesh's first entries and what `Stage` has of Bob's."""

    def __init__(self) -> None:
        self.stage = Stage()
        self.bob = self.stage.bob
        self.log = self.stage.node.log()
        self.meta: dict[str, bytes] = {"sent": ALL_SENT}
        self.pending: list[tuple[int, bytes]] = []
        self.proofs: list[tuple[bytes, int, bytes]] = []
        self.unreadable = 0
        self.is_damaged = False

    def data(self, value: int = 1, **where: object) -> Entry:
        return self.bob.data(put(self.stage.task, "f", value), **where)  # type: ignore[arg-type]

    def estate(self, *more: Entry, signed: bool = True) -> RetiredKeyData:
        found = Remains(
            mesh_id=self.stage.mesh.id,
            entries=[*self.log, *more],
            meta=self.meta,
            pending=self.pending,
            peers=[(b"p" * 32, b"peer")],
            proofs=self.proofs,
            unreadable=self.unreadable,
            is_damaged=self.is_damaged,
        )
        return RetiredKeyData.of(
            found, old=self.bob.signer, wall_ms=WALL_MS, is_signed=lambda entry: signed
        )


@pytest.fixture
def home() -> Home:
    return Home()


def test_the_data_of_the_old_key_is_set_aside(home: Home) -> None:
    later = home.data()
    estate = home.estate(later)
    first = home.stage.first
    assert estate.placed == tuple(entry for entry in home.log if entry.id != first.id)
    assert [entry.id for entry in estate.stranded] == [first.id, later.id]
    assert (estate.unreadable, estate.salvaged.proofs) == (0, ())


def test_entries_of_other_authors_stay(home: Home) -> None:
    theirs = home.stage.root.data(put(home.stage.task, "f", 2))
    assert theirs in home.estate(theirs).placed


@pytest.mark.parametrize(("sent", "stays"), [(1, True), (0, False)])
def test_grant_of_the_old_key_stays_if_it_was_sent(home: Home, sent: int, stays: bool) -> None:
    grant = home.bob.grant(b"k" * 32)
    home.meta["sent"] = encode((sent, 0))
    estate = home.estate(grant)
    assert (grant in estate.placed) is stays
    assert grant not in estate.stranded


# A clock that ran ahead.


def test_log_is_ended_before_its_first_future_entry(home: Home) -> None:
    good, far, further = home.data(1), home.data(2, hlc=AHEAD), home.data(3)
    estate = home.estate(good, far, further)
    assert good in estate.placed
    assert list(estate.stranded) == [far, further]
    ((author, lane, proof),) = estate.salvaged.proofs
    assert (author, lane) == (home.bob.author, LANE_DATA)
    halves = decode(proof, size_max=2_048)
    assert isinstance(halves, tuple)
    first, second = map(decode_signed_header, halves)
    assert first.id < second.id
    for half in (first, second):
        verify_entry(half, home.stage.mesh.id)
    other = second if first.id == far.id else first
    assert far.id in (first.id, second.id)
    assert other.header.kind == KIND_DATA
    assert (other.header.leaf, other.header.body_len) == (far.header.leaf, 0)
    assert other.header.hlc == far.header.hlc + 1
    held = Lane(home.stage.mesh.id)
    for entry in (home.stage.first, good):
        held.add(entry.header, entry.id)
    assert held.add_proof(first, second)
    assert held.fork_seq == far.header.seq


def test_maximum_allowed_skew_is_not_in_the_future(home: Home) -> None:
    edge = home.data(1, hlc=AHEAD - 1)
    estate = home.estate(edge)
    assert estate.salvaged.proofs == ()
    assert edge in estate.stranded and home.stage.first.id in {e.id for e in estate.stranded}


def test_unsent_entries_need_no_cutoff(home: Home) -> None:
    far = home.data(2, hlc=AHEAD)
    home.meta["sent"] = encode((0, far.header.seq - 1))
    estate = home.estate(far)
    assert estate.salvaged.proofs == ()
    # What stands before it stays all the same: it is the log that others hold.
    assert home.stage.first.id in {entry.id for entry in estate.placed}
    assert list(estate.stranded) == [far]


@pytest.mark.parametrize("key", [META_BLOCKED, META_RECOVER])
def test_of_a_log_in_doubt_all_data_is_set_aside(home: Home, key: str) -> None:
    home.meta[key] = b"because"
    far = home.data(2, hlc=AHEAD)
    estate = home.estate(far)
    assert [entry.id for entry in estate.stranded] == [home.stage.first.id, far.id]
    assert len(estate.salvaged.proofs) == 1


def test_a_log_that_has_forked_is_in_doubt(home: Home) -> None:
    twin = home.bob.twin()
    other, good = twin.data(put(home.stage.task, "f", 7)), home.data(1)
    far = home.data(2, hlc=AHEAD)
    assert len(home.estate(good, far).stranded) == 1
    assert len(home.estate(good, other, far).stranded) == 4
    halves = sorted((good.signed_header, other.signed_header), key=lambda half: half.id)
    proof = encode(tuple(half.value() for half in halves))
    home.proofs = [(home.bob.author, LANE_DATA, proof)]
    assert len(home.estate(good, far).stranded) == 3
    home.proofs = [(home.bob.author, LANE_DATA, b"\xc1")]
    assert len(home.estate(good, far).stranded) == 1
    home.proofs = [(home.bob.author, LANE_DATA, encode((proof,)))]
    assert len(home.estate(good, far).stranded) == 1


# What an earlier repair had set aside.


def test_earlier_set_aside_entries_are_kept_once(home: Home) -> None:
    kept, stranded = home.data(1), home.data(2)
    grant = home.bob.grant(b"k" * 32)
    home.meta[META_KEPT] = encode_set_aside([kept, grant, home.stage.first])
    home.meta[META_STRANDED] = encode_set_aside([stranded, kept])
    estate = home.estate()
    assert [e.id for e in estate.stranded] == [home.stage.first.id, kept.id, stranded.id]
    assert home.estate(signed=False).stranded == tuple(
        e for e in home.log if e.id == home.stage.first.id
    )


def test_reissued_entries_are_not_reissued_twice(home: Home) -> None:
    one, two, three = (home.data(at) for at in range(3))
    home.meta[META_STRANDED] = encode_set_aside([three, two, one])
    home.meta[META_REISSUED] = encode((2, 0, ()))
    assert [e.id for e in home.estate().stranded] == [home.stage.first.id, three.id]
    home.meta[META_REISSUED] = b"\xc1"
    assert len(home.estate().stranded) == 4


def test_unreadable_entries_are_counted(home: Home) -> None:
    home.unreadable = 3
    assert home.estate().unreadable == 3
    home.meta[META_KEPT] = b"\xc1"
    assert home.estate().unreadable == 4
    home.meta[META_STRANDED] = b"\xc1"
    assert home.estate().unreadable == 5
    assert len(home.estate().stranded) == 1


# Rows, and the records of the new home.


def test_rows_are_set_aside_with_their_stamps_and_sessions(home: Home) -> None:
    """As rows they would be sealed before it is known what the old log has sealed of them."""
    write = Increment(home.stage.task, 0, "n", 1)
    now = pack(WALL_MS, 0)
    rows = ((4, "s", now - 1), (5, "", now), (7, "s", now + 1))
    home.pending = [(at, Row(session, hlc, write).encode()) for at, session, hlc in rows]
    estate = home.estate()
    assert estate.salvaged.pending == ()
    found = []
    for entry in estate.stranded[1:]:
        verify_entry(entry, home.stage.mesh.id)
        data = decode_data(entry.body)
        ops = [op for at in range(len(data.ops)) if (op := parse_op(data, at))]
        assert {op.payload for op in ops} == {ops_of.Increment(0, "n", 1)}
        found.append((data.session, [entry.header.hlc - op.age for op in ops]))
    assert found == [(b"", [now]), (session_id("s"), [now - 1, now + 1])]


def test_rows_of_a_key_that_sealed_nothing_are_its_first_entry(home: Home) -> None:
    home.log.remove(home.stage.first)
    home.pending = [(4, Row("", 5, Increment(home.stage.task, 0, "n", 1)).encode())]
    assert [entry.header.seq for entry in home.estate().stranded] == [1]


def test_new_home_contains_everything(home: Home) -> None:
    home.pending = [(4, Row("", 5, Increment(home.stage.task, 0, "n", 1)).encode())]
    estate = home.estate()
    assert len(estate.stranded) == 2 and estate.row_marker
    estate = evolve(estate, salvaged=evolve(estate.salvaged, proofs=((b"a" * 32, 1, b"proof"),)))
    records = estate.records(home.stage.root.author, {"name": b"new", "gone": b""}, b"all")
    placed = [
        PutEntry(n, entry, (), own=entry.header.author == home.stage.root.author)
        for n, entry in enumerate(estate.placed, start=1)
    ]
    assert records == (
        *placed,
        PutMeta("name", b"new"),
        PutMeta(META_STRANDED, encode_set_aside(estate.stranded)),
        PutMeta(META_REISSUE, b"all"),
        PutMeta(META_STRANDED_ROWS, estate.row_marker),
        PutPeer(b"p" * 32, b"peer"),
        PutProof(b"a" * 32, 1, b"proof"),
    )
    bare = evolve(estate, stranded=())
    keys = [
        r.key for r in bare.records(b"n" * 32, {"name": b"new"}, b"all") if isinstance(r, PutMeta)
    ]
    assert keys == ["name"]


def test_set_aside_entries_are_limited(home: Home, monkeypatch: pytest.MonkeyPatch) -> None:
    estate = home.estate()
    size = len(encode_set_aside(estate.stranded))
    monkeypatch.setattr(rekey, "SET_ASIDE_BYTES_MAX", size)
    assert estate.records(b"n" * 32, {}, b"all")
    monkeypatch.setattr(rekey, "SET_ASIDE_BYTES_MAX", size - 1)
    with pytest.raises(StorageError, match="1 log entries of the old key"):
        estate.records(b"n" * 32, {}, b"all")
