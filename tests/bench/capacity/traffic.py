"""
Signing the other machines' traffic in advance.

Each machine is a real engine of the version under test that runs the reference load in virtual
time. Whatever it sends on a link is recorded: entries, progress reports and heartbeats. The engines
do not receive each other's entries, which would cost O(machines²). Their entries name heads as if
they had, but only heads of machines with a lower number, so that any prefix is a consistent mesh.
"""

from __future__ import annotations

import math
import os
from bisect import bisect_left
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any, Final, NamedTuple
from unittest.mock import patch

from attrs import define, field

from capability import permissions
from capability.bodies import MEMBER
from capability.entry import LANE_DATA, decode_entry
from capability.ids import CLASS_OWN, own_key, worknode_id
from capability.keys import SeedSigner
from capability.limits import HEADS_MAX, NEVER_MS
from capability.ops import NS_PLAIN, NS_WORK
from mesh.core.effects import Effect, Persist, Reply, Send
from mesh.core.inputs import EVENTUAL, IssueGrant, Now, Submit, Tick
from mesh.core.limits import BEAT_MS, MESSAGE_BYTES_MAX
from mesh.core.records import PutEntry, PutMeta
from mesh.core.writes import ClaimTask, Create, FinishTask, SetRegister, Write
from mesh.gossip.messages import Push
from mesh.node.clock import wall_ms
from mesh.node.setup import init_mesh
from mesh.replica.replica import Replica
from mesh.storage import Home, SqliteStore
from mesh.storage.memory import MemoryStore
from tests.bench.capacity import version, workload
from tests.bench.capacity.workload import AGENTS, RESULT_BYTES, TASK_S, TITLE_BYTES, session, text

_LEASE_MS: Final = 3 * BEAT_MS
#: The time between an agent's consecutive calls: done, create, claim.
_CALL_MS: Final = 10
#: The virtual time of the founder's writes, before the load starts.
_FOUNDED_MS: Final = -120_000
_LINK: Final = 1


class Sent(NamedTuple):
    """A message, its time after the start of the load, and for entries the log's new length."""

    at_ms: int
    data: bytes
    seq: int = 0


@define
class Machine:
    """Another member, and what it sends. Messages before time 0 are heartbeats."""

    signer: SeedSigner
    sent: list[Sent]


def _commit(store: Any, replica: Replica, effects: Sequence[Effect]) -> None:
    store.commit([record for e in effects if isinstance(e, Persist) for record in e.records])
    version.entry_store(replica).committed()


def _new_task(
    parent: bytes, title: str, kind: str = "task", *, author: bytes
) -> tuple[bytes, list[Write]]:
    nonce = os.urandom(16)
    task = worknode_id(parent, CLASS_OWN, own_key(author, nonce))
    return task, [Create(parent, kind, nonce=nonce), SetRegister(task, NS_PLAIN, "title", title)]


@define
class _Recording:
    """One machine's engine in virtual time, with one link whose messages are recorded."""

    engine: Any
    store: MemoryStore
    project: bytes
    start_ms: int
    #: (time, author, entry id) of the other machines' entries, ascending.
    others: list[tuple[int, bytes, bytes]]
    at_ms: int = 0
    sent: list[Sent] = field(factory=list)
    written: list[tuple[int, bytes, bytes]] = field(factory=list)
    #: Entries from before time 0, which the node already has when it starts.
    earlier: list[bytes] = field(factory=list)
    tasks: dict[int, bytes] = field(factory=dict)

    @property
    def now(self) -> Now:
        return Now(self.at_ms - _FOUNDED_MS, self.start_ms + self.at_ms)

    def heads(self, *_: object, **__: object) -> tuple[bytes, ...]:
        """Return the latest entries that other machines wrote since this one's last."""
        since_ms = self.written[-1][0] if self.written else 0
        first, end = (bisect_left(self.others, (ms,)) for ms in (since_ms, self.at_ms))
        found: dict[bytes, bytes] = {}
        for index in range(end - 1, first - 1, -1):
            found.setdefault(*self.others[index][1:])
            if len(found) == HEADS_MAX:
                break
        return tuple(found.values())

    def start(self) -> None:
        """Open the link, and give every agent its first task."""
        engine, peer = self.engine, os.urandom(32)
        hello = SimpleNamespace(features=version.hello.FEATURES, addresses=(), region="")
        engine.broadcast.ready(_LINK, peer)
        engine.machines.ready(_LINK, peer, hello, self.now)
        self._record(engine.start(self.now))
        created = [self._task(agent) for agent in range(AGENTS)]
        self._submit(0, [write for writes in created for write in writes])
        for agent in range(AGENTS):
            self.claim(agent)

    def advance(self, until_ms: int) -> None:
        while (due_ms := self.engine.deadline) is not None and due_ms + _FOUNDED_MS <= until_ms:
            self.at_ms = max(self.at_ms + 1, due_ms + _FOUNDED_MS)
            self._record(self.engine.handle(Tick(), self.now))
        self.at_ms = max(self.at_ms, until_ms)

    def create(self, agent: int) -> None:
        self._submit(agent, self._task(agent))

    def claim(self, agent: int) -> None:
        replica = self.engine.replica
        record = version.agent_writes(replica, session(agent), "", node_name="other", region="")
        self._submit(agent, [*record, ClaimTask(self.tasks[agent], _LEASE_MS)])

    def report(self, agent: int, percent: int) -> None:
        write = SetRegister(self.tasks[agent], NS_WORK, "progress", percent)
        self._submit(agent, [write], version.PROGRESS_LEVEL)

    def done(self, agent: int) -> None:
        self._submit(agent, [FinishTask(self.tasks[agent], ok=True, account=text(RESULT_BYTES))])

    def _task(self, agent: int) -> list[Write]:
        author = self.engine.replica.author
        self.tasks[agent], writes = _new_task(self.project, text(TITLE_BYTES), author=author)
        return writes

    def _submit(self, agent: int, writes: list[Write], level: str = EVENTUAL) -> None:
        request = Submit(1, tuple(writes), level, session(agent))
        effects = self.engine.handle(request, self.now)
        # A pending row changes nothing that a flush would send.
        self._record(effects, is_flushed=level == EVENTUAL)

    def _record(self, effects: list[Effect], *, is_flushed: bool = True) -> None:
        if is_flushed:
            effects = effects + self.engine.flush(self.now)
            _commit(self.store, self.engine.replica, effects)
        for effect in effects:
            if isinstance(effect, Reply) and effect.error is not None:
                raise effect.error
            if isinstance(effect, Send):
                self._sent(effect.data)

    def _sent(self, data: bytes) -> None:
        message = version.wire.decode_message(data, size_max=MESSAGE_BYTES_MAX)
        if isinstance(message, Push) and self.at_ms < 0:
            self.earlier += message.entries
        elif isinstance(message, Push):
            last = decode_entry(message.entries[-1])
            assert last.header.lane == LANE_DATA
            self.written.append((self.at_ms, last.header.author, last.id))
            self.sent.append(Sent(self.at_ms, data, last.header.seq))
        elif type(message).__name__ in {"Beat", "Report"}:
            self.sent.append(Sent(self.at_ms, data))


def _calls(machine: int, seconds: float, report_s: float | None) -> Iterator[tuple[Any, ...]]:
    """Yield a machine's calls as (time in ms, method, arguments…), in no order."""
    for agent, (done_s, phase) in enumerate(workload.phases(machine)):
        for task in range(math.ceil((seconds - done_s) / TASK_S)):
            done_ms = int(1000 * (done_s + task * TASK_S))
            for step, method in enumerate(("done", "create", "claim")):
                yield done_ms + step * _CALL_MS, method, agent
        for number in range(int(seconds / report_s)) if report_s else ():
            at_s = (number + phase) * report_s
            if (until_done_s := (done_s - at_s) % TASK_S) < TASK_S - 3 * _CALL_MS / 1000:
                yield int(1000 * at_s), "report", agent, workload.percent(until_done_s)


class Mesh:
    """
    The home of the node under test, and the traffic of the members that have been added to it.

    Attributes:
        start_ms: The wall clock time at which the load starts.
        own_project: Where the local agents work, so that they never take another machine's task.
    """

    def __init__(self, home: Path, *, seconds: float, report_s: float) -> None:
        self.home, self.seconds, self.report_s = home, seconds, report_s
        self.start_ms = wall_ms() - _FOUNDED_MS
        self.machines: list[Machine] = []
        self._written: list[tuple[int, bytes, bytes]] = []
        self.mesh_id = init_mesh(home, "bench", self.start_ms + _FOUNDED_MS).mesh_id
        with self._founder() as (store, replica):
            root, author = replica.store.root, replica.author
            self.own_project, own = _new_task(root, "here", "project", author=author)
            self._project, other = _new_task(root, "elsewhere", "project", author=author)
            agent = version.agent_writes(replica, session(0), "", node_name="bench", region="")
            request = Submit(1, (*own, *other, *agent), session=session(0))
            _commit(store, replica, replica.submit(request, self._founded) + replica.seal())
            self._own_entries = [stored.entry for stored in store.entries()]
            self.observer = self._admit(store, replica)

    @property
    def _founded(self) -> Now:
        return Now(0, self.start_ms + _FOUNDED_MS)

    @contextmanager
    def _founder(self) -> Iterator[tuple[SqliteStore, Replica]]:
        home = Home.open(self.home)
        with SqliteStore(home.database_path) as store:
            replica = Replica.load(store, signer=SeedSigner(home.seed()), now=self._founded)
            yield store, replica
            _commit(store, replica, replica.snapshot(least=1))

    def _admit(self, store: SqliteStore, replica: Replica) -> SeedSigner:
        signer, scopes = SeedSigner(os.urandom(32)), (replica.store.root,)
        grant = IssueGrant(
            1, signer.public, MEMBER, scopes, permissions.MEMBER, 4, NEVER_MS, (), ""
        )
        _commit(store, replica, replica.issue_grant(grant, self._founded)[0])
        self._own_entries.append(version.take_new_entries(replica)[-1])
        return signer

    def grow(self, machines: int) -> None:
        """Add members up to this number. The home receives their agents' first claims."""
        with self._founder() as (store, replica):
            for number in range(len(self.machines), machines):
                signer = self._admit(store, replica)
                recording = self._record(signer, number, self.report_s)
                _, effects, offence = replica.receive(recording.earlier, Now(0, self.start_ms))
                assert not offence, offence
                _commit(store, replica, effects)
                self._written = sorted(self._written + recording.written)
                self.machines.append(Machine(signer, recording.sent))

    def log_bytes_per_report(self) -> float:
        """Return by how much a machine's entries grow for each report of the reference load."""
        with_reports, without = (
            sum(len(sent.data) for sent in self._record(self.observer, 0, pace).sent if sent.seq)
            for pace in (self.report_s, None)
        )
        return (with_reports - without) / (AGENTS * self.seconds / workload.REPORT_S)

    def _record(self, signer: SeedSigner, number: int, report_s: float | None) -> _Recording:
        genesis, *entries = self._own_entries
        store, random = MemoryStore(), Random(number)
        store.commit([PutMeta("mesh_id", genesis.id), PutEntry(1, genesis, (), own=False)])
        config = version.EngineConfig("other", chooses_links=False)
        engine = version.Engine.load(
            store, signer=signer, rng=random, config=config, now=self._founded
        )
        received = engine.replica.receive([entry.encode() for entry in entries], self._founded)
        _commit(store, engine.replica, received[1])
        # Machines start at different times, so that their heartbeats are spread out.
        began_ms = -random.randrange(1_000, BEAT_MS)
        recording = _Recording(engine, store, self._project, self.start_ms, self._written, began_ms)
        with patch.object(version.writer, "heads_of", recording.heads):
            recording.start()
            calls = sorted(_calls(number + 1, self.seconds, report_s))
            for at_ms, method, *arguments in calls:
                recording.advance(at_ms)
                getattr(recording, method)(*arguments)
        return recording
