"""
A home after three months of work, written by the real replica code under a simulated clock.

Four members take turns entry by entry. A task has eleven entries, from its creation to its result.
Agents change regularly, so that grants are spread over the whole log.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from attrs import define, field

from capability import permissions, worknode_id
from capability.bodies import MEMBER
from capability.keys import SeedSigner
from capability.limits import NEVER_MS
from mesh.core.effects import Effect, Persist, Reply
from mesh.core.inputs import IssueGrant, Now, Submit
from mesh.core.records import PutEntry, PutMeta
from mesh.core.writes import AddToSet, Append, ClaimTask, Create, FinishTask, SetRegister, Write
from mesh.node.clock import wall_ms
from mesh.node.setup import init_mesh
from mesh.replica.replica import Replica
from mesh.storage import Home, SqliteStore
from mesh.storage.memory import MemoryStore

MEMBERS = 4
AGE_MS = 90 * 86_400_000
#: Tasks left open, so that a new member has something to claim.
LEFT = 100
_TASK_ENTRIES = 11
#: Tasks that one agent does.
_TASKS_PER_AGENT = 500
#: Entries of each member in one commit.
_COMMIT_EVERY = 100


@define
class Member:
    """A replica with its disk."""

    store: SqliteStore | MemoryStore
    replica: Replica
    effects: list[Effect] = field(factory=list)
    is_working: bool = True
    _answer: Any = None
    _writes: Iterator[tuple[str, Write]] = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._writes = self._tasks()

    def _tasks(self) -> Iterator[tuple[str, Write]]:
        for i in range(sys.maxsize):
            agent = f"agent-{i // _TASKS_PER_AGENT}"
            yield agent, Create(self.replica.store.root, "task", nonce=os.urandom(16))
            (node,) = self._answer.created
            number = int.from_bytes(node[:2], "big")
            yield agent, SetRegister(node, 0, "title", f"Mend the {number}th thing")
            if self.is_working:
                yield from ((agent, write) for write in _work(node, number))

    def step(self, now: Now) -> list[bytes]:
        """Make the next write, and return its entries."""
        agent, write = next(self._writes)
        made = self.replica.submit(Submit(1, (write,), session=agent), now) + self.replica.seal()
        self._answer = next(effect for effect in made if isinstance(effect, Reply)).value
        assert not isinstance(self._answer, Exception), self._answer
        self.effects += made
        return [entry.encode() for entry in self.replica.take_new_entries()]

    def receive(self, entries: list[bytes], now: Now) -> None:
        _, effects, offence = self.replica.receive(entries, now)
        assert not offence, offence
        self.effects += effects

    def commit(self) -> None:
        effects, self.effects = self.effects, []
        self.store.commit([r for e in effects if isinstance(e, Persist) for r in e.records])
        self.replica.entry_store.committed()


def _work(node: bytes, i: int) -> list[Write]:
    """Return an agent's writes to its task, from claim to result; each becomes an entry."""
    comments = (
        f"Looked at module {i % 97}, which has {i * 7919 % 1000} lines",
        f"Found it: the {i}th thing is off by one",
        f"Mended, and test {i * 31 % 5000} runs",
    )
    return [
        ClaimTask(node, 300_000),
        SetRegister(node, 0, "progress", 20),
        *(Append(node, 0, "comments", text) for text in comments),
        SetRegister(node, 0, "progress", 80),
        SetRegister(node, 0, "branch", f"fix-{i}"),
        AddToSet(node, 0, "labels", "done"),
        FinishTask(node, ok=True, account=f"Thing {i} works again"),
    ]


def _admit(founder: Member, now: Now) -> Member:
    signer, store, replica = SeedSigner(os.urandom(32)), MemoryStore(), founder.replica
    scopes = (replica.store.root,)
    grant = IssueGrant(1, signer.public, MEMBER, scopes, permissions.MEMBER, 4, NEVER_MS, (), "")
    founder.effects += replica.issue_grant(grant, now)[0]
    founder.commit()
    genesis, *acts = (stored.entry for stored in founder.store.entries())
    store.commit([PutMeta("mesh_id", genesis.id), PutEntry(1, genesis, (), own=False)])
    member = Member(store, Replica.load(store, signer=signer, now=now))
    member.receive([act.encode() for act in acts], now)
    return member


def add_tail(path: Path, entries: int) -> None:
    """Append entries to a stopped home without a snapshot, as if its node had been killed."""
    signer, now = SeedSigner(Home.open(path).seed()), Now(0, wall_ms())
    with SqliteStore(path / "mesh.db") as store:
        member = Member(store, Replica.load(store, signer=signer, now=now))
        member.effects += member.replica.snapshot(least=1)
        for _ in range(entries):
            member.step(now)
        member.commit()


def finished(path: Path, *, entries: int) -> None:
    """Create a home of one member with at least *entries* entries, whose tasks are all evicted."""
    init_mesh(path, "bench", wall_ms(), node_name="bench")
    add_tail(path, entries + -entries % _TASK_ENTRIES)
    add_tail(path, 0)


def aged(path: Path, entries: int) -> Path:
    """Create a home with at least *entries* entries. Cost: a quarter of an hour for a million."""
    began_ms = wall_ms() - AGE_MS
    init_mesh(path, "bench", began_ms, node_name=path.name)
    signer, now = SeedSigner(Home.open(path).seed()), Now(0, began_ms)
    with SqliteStore(path / "mesh.db") as store:
        founder = Member(store, Replica.load(store, signer=signer, now=now))
        others = [_admit(founder, now) for _ in range(MEMBERS - 1)]
        table, turn = founder.replica.table, 0
        while table.last < entries:
            passed_ms = AGE_MS * table.last // entries
            now, turn = Now(passed_ms, began_ms + passed_ms), turn + 1
            founder.step(now)
            founder.receive([entry for other in others for entry in other.step(now)], now)
            for member in (founder, *others):
                member.is_working = table.last < entries - 2 * LEFT
                if turn % _COMMIT_EVERY == 0:
                    member.commit()
            if turn % (entries // MEMBERS // 10) == 0:
                print(f"  {table.last:,} of {entries:,} entries", file=sys.stderr, flush=True)
        founder.effects += founder.replica.snapshot(least=1)
        founder.commit()
    return path


def worked(path: Path, tasks: int) -> Path:
    """Create a home whose project /Jobs has finished *tasks* tasks, at a steady rate until now."""
    began_ms = wall_ms() - AGE_MS
    init_mesh(path, "bench", began_ms, node_name="founder")
    signer, now = SeedSigner(Home.open(path).seed()), Now(0, began_ms)
    with SqliteStore(path / "mesh.db") as store:
        founder = Member(store, Replica.load(store, signer=signer, now=now))
        replica = founder.replica

        def write(*writes: Write) -> None:
            founder.effects += replica.submit(Submit(1, writes), now) + replica.seal()
            replica.take_new_entries()

        def create(parent: bytes, kind: str, title: str) -> bytes:
            key = title.encode()
            item = worknode_id(parent, 1, key)
            write(Create(parent, kind, shared_key=key), SetRegister(item, 0, "title", title))
            return item

        project = create(replica.store.root, "project", "Jobs")
        for number in range(tasks):
            passed_ms = AGE_MS * number // tasks
            now = Now(passed_ms, began_ms + passed_ms)
            task = create(project, "task", f"Mend the {number}th thing")
            write(ClaimTask(task, 300_000))
            write(FinishTask(task, ok=True, account=f"Thing {number} works again"))
            if number % _COMMIT_EVERY == 0:
                founder.commit()
        founder.effects += replica.snapshot(least=1)
        founder.commit()
    return path
