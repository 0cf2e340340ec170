"""An entry that omits implied heads is still known to have seen them, also if a log is lost."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import pytest

from capability.data_body import build_data, encode_data
from capability.entry import KIND_DATA, LANE_DATA, Entry, make_entry
from capability.keys import SeedSigner
from capability.limits import HEADS_MAX
from capability.verifier import data_of
from crdt.hlc import pack
from mesh.core.inputs import Revoke
from mesh.core.writes import SetRegister
from mesh.replica.authority.requests import issue
from mesh.replica.state import witnesses
from mesh.replica.state.causality import seen_before
from tests.mesh.replica.world import TODAY_MS, Node, admit, new_mesh, node_of, seed
from tests.released.release import LATEST, release_python


class Crowd:
    """Authors who each wrote once, naming the two entries before, and a writer who has them all."""

    def __init__(self, authors: int = HEADS_MAX + 2) -> None:
        self.mesh = new_mesh()
        *self.signers, writer = (SeedSigner(seed(str(number))) for number in range(authors + 1))
        for signer in (*self.signers, writer):
            admit(self.mesh, signer.public)
        self.entries: list[Entry] = []
        for author in range(authors):
            self.entries.append(self.sign(author, self.entries[-2:], at_ms=100 + author))
        self.writer = node_of(self.mesh, writer, self.mesh.grants)

    def sign(self, author: int, heads: Sequence[Entry], *, at_ms: int) -> Entry:
        refs = tuple(head.id for head in heads)
        return make_entry(
            self.signers[author],
            mesh_id=self.mesh.id,
            lane=LANE_DATA,
            seq=1,
            prev=self.mesh.id,
            hlc=pack(TODAY_MS + at_ms, 0),
            kind=KIND_DATA,
            leaf=self.mesh.grants[author].id,
            body=encode_data(build_data([], session=b"", refs=refs, nheads=len(refs))),
        )

    def write(self, *later: Entry) -> Entry:
        for entry in (*self.entries, *later):
            self.writer.receive([entry])
        self.writer.write(SetRegister(self.writer.replica.store.root, 0, "x", 1))
        return self.writer.log()[-1]

    def named_by(self, entry: Entry) -> list[int]:
        data, ids = data_of(entry), [it.id for it in self.entries]
        assert data is not None
        return [ids.index(head) for head in data.refs[: data.nheads]]

    def reader(self, *entries: Entry) -> Node:
        node = node_of(self.mesh, self.mesh.root, self.mesh.grants)
        node.reload()
        for entry in entries:
            node.receive([entry])
        return node

    def revocation(self, author: int) -> Entry:
        root = self.reader()
        root.run(issue(root.replica, Revoke(1, (self.mesh.grants[author].id,)), root.now))
        return root.log()[-1]


def saw(node: Node, later: Entry, earlier: Entry) -> bool | None:
    number = node.replica.table.number
    return seen_before(node.replica.entry_store, number[later.id], number[earlier.id])


def test_heads_that_fit_are_all_listed() -> None:
    crowd = Crowd(HEADS_MAX)
    assert sorted(crowd.named_by(crowd.write())) == list(range(HEADS_MAX))


def test_heads_with_two_witnesses_are_omitted() -> None:
    crowd = Crowd()
    assert crowd.named_by(crowd.write()) == [17, 16]


def test_an_early_arrival_that_no_entry_names_is_listed() -> None:
    crowd = Crowd()
    crowd.entries.pop()
    crowd.entries.insert(0, crowd.sign(17, [], at_ms=50))
    assert crowd.named_by(crowd.write()) == [17, 16, 0]


def test_a_restarted_node_lists_the_latest_heads() -> None:
    crowd = Crowd()
    for entry in crowd.entries:
        crowd.writer.receive([entry])
    crowd.writer.reload()
    assert crowd.named_by(crowd.write()) == list(range(17, 1, -1))


def test_a_head_whose_witnesses_were_evicted_is_listed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(witnesses, "PEERS_MAX", 17)
    crowd = Crowd()
    assert crowd.named_by(crowd.write()) == [17, 16, 0]


def test_a_backdated_entry_is_no_witness() -> None:
    crowd = Crowd()
    crowd.entries[17] = crowd.sign(17, crowd.entries[15:17], at_ms=50)
    assert crowd.named_by(crowd.write()) == [17, 16, 15]


@pytest.mark.parametrize("fault", ["fork", "revocation"])
def test_an_invalid_entry_is_no_witness(fault: str) -> None:
    crowd = Crowd()
    cause = crowd.sign(17, [], at_ms=500) if fault == "fork" else crowd.revocation(17)
    assert crowd.named_by(crowd.write(cause)) == [16, 15]


@pytest.mark.parametrize("lost", [8, 16, 17])
@pytest.mark.parametrize("fault", ["loss", "fork", "revocation"])
def test_the_past_survives_the_loss_of_one_log(fault: str, lost: int) -> None:
    crowd = Crowd()
    written = crowd.write()
    entry = crowd.entries.pop(lost)
    instead = {
        "loss": [],
        "fork": [crowd.sign(lost, [], at_ms=500), entry],
        "revocation": [crowd.revocation(lost), entry],
    }
    reader = crowd.reader(*instead[fault], *crowd.entries, written)
    assert all(saw(reader, written, earlier) for earlier in crowd.entries)


def test_the_past_is_undecided_until_one_of_two_missing_logs_arrives() -> None:
    crowd = Crowd()
    written = crowd.write()
    reader = crowd.reader(*crowd.entries[:16], written)
    assert saw(reader, written, crowd.entries[0]) is None
    reader.receive([crowd.entries[16]])
    assert saw(reader, written, crowd.entries[0]) is True


def test_the_search_follows_the_branch_that_was_named() -> None:
    crowd = Crowd()
    written = crowd.write()
    forks = [crowd.sign(author, [], at_ms=500) for author in (16, 17)]
    reader = crowd.reader(*forks, *crowd.entries, written)
    assert saw(reader, written, crowd.entries[0]) is True


_RELEASED_READER = """
import sys
from capability.entry import decode_entry
from capability.keys import SeedSigner
from mesh.core.inputs import Now
from mesh.core.records import PutEntry, PutMeta
from mesh.replica.replica import Replica
from mesh.replica.state.causality import has_seen
from mesh.storage.memory import MemoryStore

first, *rest = map(bytes.fromhex, open(sys.argv[1]).read().split())
genesis, store, now = decode_entry(first), MemoryStore(), Now(0, int(sys.argv[2]))
store.commit([PutMeta("mesh_id", genesis.id), PutEntry(1, genesis, (), own=False)])
replica = Replica.load(store, signer=SeedSigner(bytes(32)), now=now)
for entry in rest:
    replica.receive([entry], now)
last, ids = replica.table.last, replica.table.ids
print(*(ids[n].hex() for n in range(1, last) if has_seen(replica.entry_store, last, n)))
"""


@pytest.mark.full
def test_a_released_node_finds_the_same_past_despite_a_fork(tmp_path: Path) -> None:
    crowd, path = Crowd(), tmp_path / "log"
    reader = crowd.reader(crowd.sign(17, [], at_ms=500), *crowd.entries, crowd.write())
    path.write_text(" ".join(entry.encode().hex() for entry in reader.log()))
    past = release_python("-c", _RELEASED_READER, path, reader.now.wall_ms, release=LATEST)
    assert {entry.id.hex() for entry in crowd.entries} <= set(past.split())
