"""An in-process Raft group whose messages a test can deliver, drop or partition."""

from __future__ import annotations

from collections.abc import Callable
from random import Random

from attrs import define, field

from mesh.consensus import (
    Committed,
    Effect,
    PersistLog,
    PersistSnapshot,
    PersistVote,
    Raft,
    RaftMessage,
    Restored,
    Saved,
    SendMessage,
    Snapshot,
)

A, B, C, D, E = b"a", b"b", b"c", b"d", b"e"


def initial_state(*voters: bytes) -> Saved:
    """Return the initial stored state of a new group's voters."""
    return Saved(snapshot=Snapshot(0, 0, voters, b""))


@define
class Disk:
    """A voter's stored state, updated from its persist effects."""

    saved: Saved

    def persist(self, effect: Effect) -> None:
        old = self.saved
        match effect:
            case PersistVote(term, vote):
                self.saved = Saved(old.snapshot, term, vote, old.entries)
            case PersistLog(entries):
                stay = tuple(e for e in old.entries if e.index < entries[0].index)
                self.saved = Saved(old.snapshot, old.term, old.vote, stay + entries)
            case PersistSnapshot(snapshot):
                stay = tuple(e for e in old.entries if e.index > snapshot.index)
                self.saved = Saved(snapshot, old.term, old.vote, stay)


@define
class Node:
    """One voter, its disk, and the commands and snapshots that it has applied."""

    own: bytes
    disk: Disk
    raft: Raft
    decided: list[bytes] = field(factory=list)
    restored: list[bytes] = field(factory=list)


class Group:
    """A Raft group in which every message takes 1 ms, unless a partition drops it."""

    #: Set to False to seed a bug.
    keeps_votes = True

    def __init__(self, *voters: bytes) -> None:
        self.now = 0
        self.nodes: dict[bytes, Node] = {}
        self.partitioned: set[bytes] = set()
        #: Selects further messages to drop.
        self.is_lost: Callable[[bytes, SendMessage], bool] = lambda _sender, _tell: False
        self.sent: list[tuple[bytes, SendMessage]] = []
        self._in_flight: list[tuple[bytes, SendMessage]] = []
        for own in voters:
            self.start(own, initial_state(*voters))

    def __getitem__(self, own: bytes) -> Raft:
        return self.nodes[own].raft

    def start(self, own: bytes, saved: Saved | None = None) -> None:
        """Start a node, or start it again from its disk."""
        disk = Disk(saved) if saved is not None else self.nodes[own].disk
        raft = Raft.load(own, disk.saved, Random(own[0]), self.now)
        self.nodes[own] = Node(own, disk, raft)

    def do(self, own: bytes, effects: list[Effect]) -> None:
        node = self.nodes[own]
        for effect in effects:
            if self.keeps_votes or not isinstance(effect, PersistVote):
                node.disk.persist(effect)
            match effect:
                case SendMessage():
                    self.sent.append((own, effect))
                    self._in_flight.append((own, effect))
                case Committed(entry):
                    node.decided.append(entry.command)
                case Restored(snapshot):
                    node.restored.append(snapshot.state)

    def receive(self, own: bytes, sender: bytes, message: RaftMessage) -> None:
        self.do(own, self[own].handle(sender, message, self.now))

    def run(self, ms: int) -> None:
        """Advance the clock by *ms*, delivering messages and running timers."""
        for _ in range(ms):
            self.now += 1
            self._transmit()
            for own, node in self.nodes.items():
                self.do(own, node.raft.tick(self.now))

    def _transmit(self) -> None:
        flying, self._in_flight = self._in_flight, []
        for sender, tell in flying:
            is_parted = tell.to not in self.nodes or (sender in self.partitioned) != (
                tell.to in self.partitioned
            )
            if not is_parted and not self.is_lost(sender, tell):
                self.receive(tell.to, sender, tell.message)

    def elect(self, own: bytes) -> bool:
        """Run an election for *own* while the other voters' timers are paused."""
        for _ in range(5):
            self.now = max(self.now, self[own].deadline)
            self.do(own, self[own].tick(self.now))
            while self._in_flight and not self[own].is_leader:
                self._transmit()
            if self[own].is_leader:
                break
        self.run(5)
        return self[own].is_leader

    @property
    def leaders(self) -> list[bytes]:
        return [own for own, node in self.nodes.items() if node.raft.is_leader]

    def propose(self, own: bytes, command: bytes) -> int:
        index, effects = self[own].propose(command, self.now)
        self.do(own, effects)
        return index
