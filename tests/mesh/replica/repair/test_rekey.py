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
from mesh.replica.repair.rebuild import SalvagedHome
from mesh.replica.repair.recovery import (
    META_BLOCKED,
    META_RECOVER,
    META_SET_ASIDE,
    encode_set_aside,
)
from mesh.replica.repair.reissue import META_REISSUE, META_REISSUED, META_STRANDED
from mesh.replica.repair.rekey import RetiredKeyData
from mesh.replica.repair.rekeyed_rows import META_STRANDED_ROWS
from mesh.replica.write.pending import Row
from tests.mesh.replica.raw_writer import put
from tests.mesh.replica.scenario import Scenario
from tests.mesh.replica.world import TODAY_MS

WALL_MS = TODAY_MS + 60_000
AHEAD = pack(WALL_MS + SKEW_MS_MAX, 0) + 1
ALL_SENT = encode((99, 99))


class OldHome:
    """The home of Bob's old key, with the mesh's first entries and Bob's from the scenario."""

    def __init__(self) -> None:
        self.scenario = Scenario()
        self.bob = self.scenario.bob
        self.log = self.scenario.node.log()
        self.meta: dict[str, bytes] = {"sent": ALL_SENT}
        self.pending: list[tuple[int, bytes]] = []
        self.proofs: list[tuple[bytes, int, bytes]] = []
        self.unreadable = 0
        self.is_damaged = False

    def data(self, value: int = 1, **options: object) -> Entry:
        return self.bob.data(put(self.scenario.task, "f", value), **options)  # type: ignore[arg-type]

    def retire(self, *more: Entry, signed: bool = True) -> RetiredKeyData:
        salvaged = SalvagedHome(
            mesh_id=self.scenario.mesh.id,
            entries=[*self.log, *more],
            meta=self.meta,
            pending=self.pending,
            peers=[(b"p" * 32, b"peer")],
            proofs=self.proofs,
            unreadable=self.unreadable,
            is_damaged=self.is_damaged,
        )
        return RetiredKeyData.of(
            salvaged, old=self.bob.signer, wall_ms=WALL_MS, is_signed=lambda entry: signed
        )


@pytest.fixture
def home() -> OldHome:
    return OldHome()


def test_the_data_of_the_old_key_is_set_aside(home: OldHome) -> None:
    later = home.data()
    retired = home.retire(later)
    first = home.scenario.first
    assert retired.placed == tuple(entry for entry in home.log if entry.id != first.id)
    assert [entry.id for entry in retired.stranded] == [first.id, later.id]
    assert (retired.unreadable, retired.salvaged.proofs) == (0, ())


def test_entries_of_other_authors_stay(home: OldHome) -> None:
    other_entry = home.scenario.root.data(put(home.scenario.task, "f", 2))
    assert other_entry in home.retire(other_entry).placed


@pytest.mark.parametrize(("sent", "is_kept"), [(1, True), (0, False)])
def test_grant_of_the_old_key_stays_if_it_was_sent(home: OldHome, sent: int, is_kept: bool) -> None:
    grant = home.bob.grant(b"k" * 32)
    home.meta["sent"] = encode((sent, 0))
    retired = home.retire(grant)
    assert (grant in retired.placed) is is_kept
    assert grant not in retired.stranded


# A clock that ran ahead.


def test_log_is_ended_before_its_first_future_entry(home: OldHome) -> None:
    good, future, further = home.data(1), home.data(2, hlc=AHEAD), home.data(3)
    retired = home.retire(good, future, further)
    assert good in retired.placed
    assert list(retired.stranded) == [future, further]
    ((author, lane, proof),) = retired.salvaged.proofs
    assert (author, lane) == (home.bob.author, LANE_DATA)
    headers = decode(proof, size_max=2_048)
    assert isinstance(headers, tuple)
    first, second = map(decode_signed_header, headers)
    assert first.id < second.id
    for half in (first, second):
        verify_entry(half, home.scenario.mesh.id)
    other = second if first.id == future.id else first
    assert future.id in (first.id, second.id)
    assert other.header.kind == KIND_DATA
    assert (other.header.leaf, other.header.body_len) == (future.header.leaf, 0)
    assert other.header.hlc == future.header.hlc + 1
    old_log = Lane(home.scenario.mesh.id)
    for entry in (home.scenario.first, good):
        old_log.add(entry.header, entry.id)
    assert old_log.add_proof(first, second)
    assert old_log.fork_seq == future.header.seq


def test_maximum_allowed_skew_is_not_in_the_future(home: OldHome) -> None:
    edge = home.data(1, hlc=AHEAD - 1)
    retired = home.retire(edge)
    assert retired.salvaged.proofs == ()
    assert edge in retired.stranded and home.scenario.first.id in {e.id for e in retired.stranded}


def test_unsent_entries_need_no_cutoff(home: OldHome) -> None:
    future = home.data(2, hlc=AHEAD)
    home.meta["sent"] = encode((0, future.header.seq - 1))
    retired = home.retire(future)
    assert retired.salvaged.proofs == ()
    # Earlier entries still stay, because they are the log that peers have.
    assert home.scenario.first.id in {entry.id for entry in retired.placed}
    assert list(retired.stranded) == [future]


@pytest.mark.parametrize("key", [META_BLOCKED, META_RECOVER])
def test_of_a_log_in_doubt_all_data_is_set_aside(home: OldHome, key: str) -> None:
    home.meta[key] = b"because"
    future = home.data(2, hlc=AHEAD)
    retired = home.retire(future)
    assert [entry.id for entry in retired.stranded] == [home.scenario.first.id, future.id]
    assert len(retired.salvaged.proofs) == 1


def test_a_log_that_has_forked_is_in_doubt(home: OldHome) -> None:
    twin = home.bob.twin()
    other, good = twin.data(put(home.scenario.task, "f", 7)), home.data(1)
    future = home.data(2, hlc=AHEAD)
    assert len(home.retire(good, future).stranded) == 1
    assert len(home.retire(good, other, future).stranded) == 4
    headers = sorted((good.signed_header, other.signed_header), key=lambda half: half.id)
    proof = encode(tuple(half.value() for half in headers))
    home.proofs = [(home.bob.author, LANE_DATA, proof)]
    assert len(home.retire(good, future).stranded) == 3
    home.proofs = [(home.bob.author, LANE_DATA, b"\xc1")]
    assert len(home.retire(good, future).stranded) == 1
    home.proofs = [(home.bob.author, LANE_DATA, encode((proof,)))]
    assert len(home.retire(good, future).stranded) == 1


# Entries that an earlier repair had set aside.


def test_earlier_set_aside_entries_are_kept_once(home: OldHome) -> None:
    set_aside, stranded = home.data(1), home.data(2)
    grant = home.bob.grant(b"k" * 32)
    home.meta[META_SET_ASIDE] = encode_set_aside([set_aside, grant, home.scenario.first])
    home.meta[META_STRANDED] = encode_set_aside([stranded, set_aside])
    retired = home.retire()
    assert [e.id for e in retired.stranded] == [home.scenario.first.id, set_aside.id, stranded.id]
    assert home.retire(signed=False).stranded == tuple(
        e for e in home.log if e.id == home.scenario.first.id
    )


def test_reissued_entries_are_not_reissued_twice(home: OldHome) -> None:
    first, second, third = (home.data(at) for at in range(3))
    home.meta[META_STRANDED] = encode_set_aside([third, second, first])
    home.meta[META_REISSUED] = encode((2, 0, ()))
    assert [e.id for e in home.retire().stranded] == [home.scenario.first.id, third.id]
    home.meta[META_REISSUED] = b"\xc1"
    assert len(home.retire().stranded) == 4


def test_unreadable_entries_are_counted(home: OldHome) -> None:
    home.unreadable = 3
    assert home.retire().unreadable == 3
    home.meta[META_SET_ASIDE] = b"\xc1"
    assert home.retire().unreadable == 4
    home.meta[META_STRANDED] = b"\xc1"
    assert home.retire().unreadable == 5
    assert len(home.retire().stranded) == 1


# Pending LOCAL writes, and the records of the new home.


def test_rows_are_set_aside_with_their_stamps_and_sessions(home: OldHome) -> None:
    """If left pending, they would be logged before it is known whether the old log has them."""
    write = Increment(home.scenario.task, 0, "n", 1)
    now = pack(WALL_MS, 0)
    rows = ((4, "s", now - 1), (5, "", now), (7, "s", now + 1))
    home.pending = [(at, Row(session, hlc, write).encode()) for at, session, hlc in rows]
    retired = home.retire()
    assert retired.salvaged.pending == ()
    salvaged = []
    for entry in retired.stranded[1:]:
        verify_entry(entry, home.scenario.mesh.id)
        data = decode_data(entry.body)
        ops = [op for at in range(len(data.ops)) if (op := parse_op(data, at))]
        assert {op.payload for op in ops} == {ops_of.Increment(0, "n", 1)}
        salvaged.append((data.session, [entry.header.hlc - op.age for op in ops]))
    assert salvaged == [(b"", [now]), (session_id("s"), [now - 1, now + 1])]


def test_rows_of_a_key_that_sealed_nothing_are_its_first_entry(home: OldHome) -> None:
    home.log.remove(home.scenario.first)
    home.pending = [(4, Row("", 5, Increment(home.scenario.task, 0, "n", 1)).encode())]
    assert [entry.header.seq for entry in home.retire().stranded] == [1]


def test_new_home_contains_everything(home: OldHome) -> None:
    home.pending = [(4, Row("", 5, Increment(home.scenario.task, 0, "n", 1)).encode())]
    retired = home.retire()
    assert len(retired.stranded) == 2 and retired.row_marker
    retired = evolve(retired, salvaged=evolve(retired.salvaged, proofs=((b"a" * 32, 1, b"proof"),)))
    records = retired.records(home.scenario.root.author, {"name": b"new", "gone": b""}, b"all")
    placed = [
        PutEntry(n, entry, (), own=entry.header.author == home.scenario.root.author)
        for n, entry in enumerate(retired.placed, start=1)
    ]
    assert records == (
        *placed,
        PutMeta("name", b"new"),
        PutMeta(META_STRANDED, encode_set_aside(retired.stranded)),
        PutMeta(META_REISSUE, b"all"),
        PutMeta(META_STRANDED_ROWS, retired.row_marker),
        PutPeer(b"p" * 32, b"peer"),
        PutProof(b"a" * 32, 1, b"proof"),
    )
    bare = evolve(retired, stranded=())
    keys = [
        r.key for r in bare.records(b"n" * 32, {"name": b"new"}, b"all") if isinstance(r, PutMeta)
    ]
    assert keys == ["name"]


def test_set_aside_entries_are_limited(home: OldHome, monkeypatch: pytest.MonkeyPatch) -> None:
    retired = home.retire()
    size = len(encode_set_aside(retired.stranded))
    monkeypatch.setattr(rekey, "SET_ASIDE_BYTES_MAX", size)
    assert retired.records(b"n" * 32, {}, b"all")
    monkeypatch.setattr(rekey, "SET_ASIDE_BYTES_MAX", size - 1)
    with pytest.raises(StorageError, match="1 log entries of the old key"):
        retired.records(b"n" * 32, {}, b"all")
