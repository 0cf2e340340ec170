"""
The compared algorithms: whole states, four variants of delta-groups, and Scuttlebutt.

Each is the state machine of one replica. `update` joins a local delta, `synchronize` is called once
per interval, and `receive` once per message; the last two return the messages to send. A link
delivers in order but may lose messages, so a delta-group is resent until it is acknowledged.

Delta-groups wait in a buffer, each tagged with its origin: the neighbour that sent it, or this
node.

- BP, *avoid back-propagation*: a group is not sent to its origin.
- RR, *remove redundant state*: only the new part of a received group enters the buffer. Without RR
  the whole group does, if any of it is new.

Source: Enes et al., ICDE 2019, algorithms 1 and 2; the sequence numbers and acknowledgements that
    the paper omits follow the authors' `ldb_delta_based_backend.erl`, and Scuttlebutt is their
    `ldb_scuttlebutt_backend.erl`, https://github.com/vitorenesduarte/ldb.
Differs: a group is pruned only after every neighbour has acknowledged it. The authors ignore
    neighbours that have never acknowledged anything, and send them a whole state instead.
"""

from collections.abc import Callable, Sequence
from typing import Final, Protocol, TypeAlias, assert_never

from attrs import define, field, frozen

from crdt.codec import encode
from simulations.literature.measure import array_bytes, elements, int_bytes, state_bytes
from simulations.literature.workloads import State, replica_of

__all__ = [
    "ALGORITHMS",
    "Ack",
    "Deltas",
    "FullState",
    "Group",
    "Matrix",
    "Message",
    "Replica",
    "Send",
    "message_bytes",
    "payload",
]

Dot: TypeAlias = tuple[int, int]
"""Node, number of its event."""


@frozen
class FullState:
    """A replica's complete state."""

    state: State


@frozen
class Group:
    """A delta-group message: the join of the deltas below *sequence* that the receiver may lack."""

    sequence: int
    state: State


@frozen
class Ack:
    """A message that acknowledges all of the recipient's CRDT deltas numbered below *sequence*."""

    sequence: int


@frozen
class Matrix:
    """The Scuttlebutt protocol's digest: each node's version vector, as far as the sender knows."""

    rows: tuple[tuple[int, ...], ...]


@frozen
class Deltas:
    """The Scuttlebutt protocol's response: the deltas that the requester lacks, with their ids."""

    deltas: tuple[tuple[Dot, State], ...]


Message: TypeAlias = FullState | Group | Ack | Matrix | Deltas
Send: TypeAlias = tuple[int, Message]
"""The receiving neighbour and the message."""


def payload(message: Message) -> int:
    """Elements of state in a message."""
    match message:
        case FullState(state) | Group(_, state):
            return elements(state)
        case Deltas(deltas):
            return sum(elements(state) for _, state in deltas)
        case Ack() | Matrix():
            return 0
        case _:
            assert_never(message)


def message_bytes(message: Message) -> int:
    """
    Return a replication message's encoded size in bytes, as an array of a tag and its fields.

    Version vectors and delta ids are measured with the nodes' names, not their numbers.
    """
    fields = array_bytes(2) + 1
    match message:
        case FullState(state):
            return fields + state_bytes(state)
        case Group(sequence, state):
            return fields + int_bytes(sequence) + state_bytes(state)
        case Ack(sequence):
            return fields + int_bytes(sequence)
        case Matrix(rows):
            named = tuple(
                (replica_of(node), tuple((replica_of(at), n) for at, n in enumerate(row) if n))
                for node, row in enumerate(rows)
                if any(row)
            )
            return fields + len(encode(named))
        case Deltas(deltas):
            return (
                fields
                + array_bytes(len(deltas))
                + sum(
                    array_bytes(3) + len(encode(replica_of(node))) + int_bytes(number)
                    + state_bytes(state)
                    for (node, number), state in deltas
                )
            )  # fmt: skip
        case _:
            assert_never(message)


class Replica(Protocol):
    """One node's state machine."""

    state: State

    def update(self, delta: State) -> None:
        """Join a local delta."""

    def synchronize(self) -> list[Send]:
        """Return the messages that this replica sends its neighbours in a periodic sync round."""

    def receive(self, sender: int, message: Message) -> list[Send]:
        """Handle a neighbour's message and return the replies."""

    def overhead(self) -> int:
        """Count what the replica stores besides its CRDT state: buffered elements, metadata."""


@define
class WholeStates:
    """State-based CRDT replication: sends the whole state to every neighbour in every round."""

    node: int
    neighbours: Sequence[int]
    state: State

    def update(self, delta: State) -> None:
        self.state = self.state.join(delta)

    def synchronize(self) -> list[Send]:
        message = FullState(self.state)
        return [(neighbour, message) for neighbour in self.neighbours]

    def receive(self, sender: int, message: Message) -> list[Send]:
        assert isinstance(message, FullState), (sender, message)
        self.state = self.state.join(message.state)
        return []

    def overhead(self) -> int:
        return 0


@define
class DeltaGroups:
    """Delta-based CRDT replication: each round, sends each neighbour its unacknowledged deltas."""

    node: int
    neighbours: Sequence[int]
    state: State
    avoid_back_propagation: bool = False
    remove_redundant: bool = False
    sequence: int = 0
    #: Sequence → origin, delta.
    buffer: dict[int, tuple[int, State]] = field(factory=dict)
    #: Neighbour → the sequence below which it has acknowledged everything.
    acked: dict[int, int] = field(factory=dict)

    def __attrs_post_init__(self) -> None:
        self.acked = dict.fromkeys(self.neighbours, 0)

    def update(self, delta: State) -> None:
        self.state = self.state.join(delta)
        self._store(self.node, delta)

    def _store(self, origin: int, delta: State) -> None:
        self.buffer[self.sequence] = (origin, delta)
        self.sequence += 1

    def synchronize(self) -> list[Send]:
        sends: list[Send] = []
        # Neighbours that lack the same groups get the same message.
        messages: dict[tuple[int, ...], Group] = {}
        for neighbour in self.neighbours:
            lacking = tuple(
                sequence
                for sequence, (origin, _) in self.buffer.items()
                if sequence >= self.acked[neighbour]
                and not (self.avoid_back_propagation and origin == neighbour)
            )
            if lacking and lacking not in messages:
                messages[lacking] = Group(self.sequence, self._join(lacking))
            if lacking:
                sends.append((neighbour, messages[lacking]))
        return sends

    def _join(self, sequences: tuple[int, ...]) -> State:
        state = self.state.bottom()
        for sequence in sequences:
            state = state.join(self.buffer[sequence][1])
        return state

    def receive(self, sender: int, message: Message) -> list[Send]:
        match message:
            case Group(sequence, state):
                if not state.leq(self.state):
                    news = state.delta_since(self.state) if self.remove_redundant else state
                    self.state = self.state.join(state)
                    self._store(sender, news)
                return [(sender, Ack(sequence))]
            case Ack(sequence):
                self.acked[sender] = max(self.acked[sender], sequence)
                known_to_all = min(self.acked.values())
                for old in [old for old in self.buffer if old < known_to_all]:
                    del self.buffer[old]
                return []
            case _:
                raise TypeError(f"unexpected {type(message).__name__} message from node {sender}")

    def overhead(self) -> int:
        return sum(elements(delta) for _, delta in self.buffer.values()) + len(self.acked)


@define
class Scuttlebutt:
    """Scuttlebutt anti-entropy: sends each neighbour a digest, and gets back missing deltas."""

    node: int
    neighbours: Sequence[int]
    state: State
    nodes: int
    #: For each node, how many events of every node it is known to have. The own row is exact.
    rows: list[list[int]] = field(factory=list)
    #: The deltas that some node may still lack.
    deltas: dict[Dot, State] = field(factory=dict)

    def __attrs_post_init__(self) -> None:
        self.rows = [[0] * self.nodes for _ in range(self.nodes)]

    def update(self, delta: State) -> None:
        self._learn((self.node, self.rows[self.node][self.node] + 1), delta)

    def _learn(self, dot: Dot, delta: State) -> None:
        (node, number), seen = dot, self.rows[self.node]
        if number <= seen[node]:
            return
        # Links preserve order, so neither the vectors nor the retained deltas have gaps.
        assert number == seen[node] + 1, (dot, seen)
        seen[node] = number
        self.deltas[dot] = delta
        self.state = self.state.join(delta)

    def synchronize(self) -> list[Send]:
        if not self.deltas:
            return []
        digest = Matrix(tuple(tuple(row) for row in self.rows))
        return [(neighbour, digest) for neighbour in self.neighbours]

    def receive(self, sender: int, message: Message) -> list[Send]:
        match message:
            case Matrix(rows):
                theirs = rows[sender]
                for node, row in enumerate(rows):
                    if node != self.node:
                        self.rows[node] = list(map(max, self.rows[node], row))
                self._prune()
                lacking = tuple(
                    (dot, delta) for dot, delta in self.deltas.items() if dot[1] > theirs[dot[0]]
                )
                return [(sender, Deltas(lacking))]
            case Deltas(deltas):
                for dot, delta in deltas:
                    self._learn(dot, delta)
                return []
            case _:
                raise TypeError(f"unexpected {type(message).__name__} message from node {sender}")

    def _prune(self) -> None:
        known_to_all = [min(column) for column in zip(*self.rows, strict=True)]
        for dot in [dot for dot in self.deltas if dot[1] <= known_to_all[dot[0]]]:
            del self.deltas[dot]

    def overhead(self) -> int:
        buffered = sum(1 + elements(delta) for delta in self.deltas.values())
        return buffered + sum(1 + sum(n > 0 for n in row) for row in self.rows if any(row))


Factory: TypeAlias = Callable[[int, Sequence[int], State, int], Replica]
"""Node, its neighbours, bottom, number of nodes."""


def _groups(*, back_propagation: bool, redundant: bool) -> Factory:
    return lambda node, neighbours, bottom, _: DeltaGroups(
        node, neighbours, bottom, not back_propagation, not redundant
    )


ALGORITHMS: Final[dict[str, Factory]] = {
    "state": lambda node, neighbours, bottom, _: WholeStates(node, neighbours, bottom),
    "delta": _groups(back_propagation=True, redundant=True),
    "BP": _groups(back_propagation=False, redundant=True),
    "RR": _groups(back_propagation=True, redundant=False),
    "BP+RR": _groups(back_propagation=False, redundant=False),
    "scuttlebutt": Scuttlebutt,
}
