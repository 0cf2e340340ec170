"""
A model of what a write workload was promised, and checks that a replica keeps those promises.

Each cell has one writer, which waits for each reply. So after a kill a cell has the last
acknowledged value, or one that was submitted later and not acknowledged; never an older one.
"""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Any

from attrs import define, field

from capability.ids import root_worknode
from crdt.cells import (
    COUNTER,
    LOG,
    MULTI,
    REGISTER,
    SET,
    CounterCell,
    DotCell,
    RegisterCell,
)
from mesh.core.writes import Append, Increment, SetRegister
from mesh.replica.replica import Replica

Step = list[Any]
Cell = tuple[str, str]


@define
class Promise:
    """One submitted request, and its acknowledgement if there was one."""

    steps: list[Step]
    hlc: int = 0
    entry: str = ""
    is_acknowledged: bool = False


@define
class Transcript:
    """Everything that one workload process printed before it was killed."""

    promises: dict[int, Promise] = field(factory=dict)
    grants: list[str] = field(factory=list)
    events: list[Step] = field(factory=list)
    #: (lane, seq, id) of own entries that were about to be sent.
    sent: list[tuple[int, int, str]] = field(factory=list)
    errors: list[Step] = field(factory=list)

    @classmethod
    def read(cls, output: bytes) -> Transcript:
        transcript = cls()
        # Anything after the last newline was truncated by the kill.
        for line in output.split(b"\n")[:-1]:
            transcript.note(*json.loads(line))
        return transcript

    def note(self, kind: str, *rest: Any) -> None:
        match kind, rest:
            case "submit", (number, steps):
                self.promises[number] = Promise(steps)
            case "ack", (number, hlc, entry):
                promise = self.promises[number]
                promise.hlc, promise.entry, promise.is_acknowledged = hlc, entry, True
            case "granted", (_, grant):
                self.grants.append(grant)
            case "left", (lane, seq, key):
                self.sent.append((lane, seq, key))
            case "event", row:
                self.events.append(list(row))
            case "error", row:
                self.errors.append(list(row))

    @property
    def acknowledged(self) -> list[Promise]:
        return [p for p in self.promises.values() if p.is_acknowledged]

    def steps(self, *kinds: str) -> Iterator[tuple[bool, Step]]:
        """Yield (acknowledged, step) in the order of submission."""
        for _, promise in sorted(self.promises.items()):
            for step in promise.steps:
                if step[0] in kinds:
                    yield promise.is_acknowledged, step


@define
class VisibleState:
    """A replica as its user sees it: logged entries overlaid with pending LOCAL writes."""

    replica: Replica

    def _cell(self, node: str, name: str, kind: int) -> object:
        for ns in (0, 1):
            cell = self.replica.store.cell(bytes.fromhex(node), (ns, name, kind))
            if cell is not None:
                return cell
        return None

    def _rows(self, node: str, name: str, kind: type) -> list[Any]:
        rows = self.replica.pending.of_node(bytes.fromhex(node))
        return [row for row in rows if row.write.name == name and isinstance(row.write, kind)]

    def log(self, cell: Cell) -> Counter[object]:
        """Count how often each record occurs in an append log."""
        stored = self._cell(*cell, LOG)
        values = [v for _, v in stored.dots.values()] if isinstance(stored, DotCell) else []
        return Counter([*values, *(row.write.value for row in self._rows(*cell, Append))])

    def values(self, cell: Cell, kind: int) -> set[object]:
        """Return the live values of a set or a multi-value register."""
        stored = self._cell(*cell, kind)
        return {v for _, v in stored.dots.values()} if isinstance(stored, DotCell) else set()

    def register(self, cell: Cell) -> object:
        stored = self._cell(*cell, REGISTER)
        stamped = [(stored.hlc, stored.value)] if isinstance(stored, RegisterCell) else []
        stamped += [(row.hlc, row.write.value) for row in self._rows(*cell, SetRegister)]
        return max(stamped)[1] if stamped else None

    def total(self, cell: Cell) -> int:
        stored = self._cell(*cell, COUNTER)
        sealed = stored.total if isinstance(stored, CounterCell) else 0
        return sealed + sum(row.write.amount for row in self._rows(*cell, Increment))


def broken_promises(transcript: Transcript, replica: Replica) -> list[str]:
    """Describe every promise that the replica does not keep; empty if it keeps all."""
    visible = VisibleState(replica)
    return [
        *_existence(transcript, replica),
        *_parents(transcript, replica),
        *_logs(transcript, visible),
        *_sets(transcript, visible),
        *_last_values(transcript, visible),
        *_totals(transcript, visible),
    ]


def _existence(transcript: Transcript, replica: Replica) -> Iterator[str]:
    for is_acknowledged, (_, node, _parent) in transcript.steps("create"):
        if is_acknowledged and not replica.store.exists(bytes.fromhex(node)):
            yield f"lost: the Worknode {node}"


def _allowed(steps: Iterable[tuple[bool, Step]]) -> dict[Cell, tuple[object, list[object]]]:
    """Return per cell the last acknowledged value or None, and all values from that one on."""
    by_cell: dict[Cell, tuple[object, list[object]]] = {}
    for is_acknowledged, step in steps:
        cell = (step[1], "place") if step[0] == "move" else (step[1], step[2])
        value = step[-1]
        last, allowed = by_cell.get(cell, (None, [None]))
        by_cell[cell] = (value, [value]) if is_acknowledged else (last, [*allowed, value])
    return by_cell


def _parents(transcript: Transcript, replica: Replica) -> Iterator[str]:
    root = root_worknode(replica.mesh_id).hex()
    for (node, _), (_, allowed) in _allowed(transcript.steps("move")).items():
        parent = replica.store.parent(bytes.fromhex(node))
        actual_parent = parent.hex() if parent is not None else None
        if actual_parent not in [root if item is None else item for item in allowed]:
            yield f"lost: {node} is under {actual_parent}, not under one of {allowed}"


def _logs(transcript: Transcript, visible: VisibleState) -> Iterator[str]:
    for is_acknowledged, (_, node, name, value) in transcript.steps("append"):
        times = visible.log((node, name))[value]
        if times > 1 or (is_acknowledged and times < 1):
            yield f"{value!r} occurs {times} times in {name} of {node}"
    for promise in transcript.promises.values():
        if len(promise.steps) == 2:
            counts = {visible.log((node, name))[v] for _, node, name, v in promise.steps}
            if len(counts) > 1:
                yield f"torn: {promise.steps}"


def _sets(transcript: Transcript, visible: VisibleState) -> Iterator[str]:
    removals = {(node, name, v): ok for ok, (_, node, name, v) in transcript.steps("remove")}
    for is_acknowledged, (_, node, name, value) in transcript.steps("add"):
        is_present = value in visible.values((node, name), SET)
        is_removed = removals.get((node, name, value))
        if is_removed is None and is_acknowledged and not is_present:
            yield f"lost: {value!r} in {name} of {node}"
        if is_removed and is_present:
            yield f"back from the dead: {value!r} in {name} of {node}"


def _last_values(transcript: Transcript, visible: VisibleState) -> Iterator[str]:
    for cell, (_, allowed) in _allowed(transcript.steps("put")).items():
        if visible.register(cell) not in allowed:
            yield f"lost: {cell} is {visible.register(cell)!r}, not one of {allowed}"
    for cell, (_, allowed) in _allowed(transcript.steps("multi")).items():
        values = visible.values(cell, MULTI)
        if len(values) > 1 or not (values or {None}) <= set(allowed):
            yield f"lost: {cell} is {values}, not one of {allowed}"


def _totals(transcript: Transcript, visible: VisibleState) -> Iterator[str]:
    lower: Counter[Cell] = Counter()
    upper: Counter[Cell] = Counter()
    for is_acknowledged, (_, node, name, amount) in transcript.steps("count"):
        upper[node, name] += amount
        lower[node, name] += amount if is_acknowledged else 0
    for cell in upper:
        if not lower[cell] <= visible.total(cell) <= upper[cell]:
            yield f"{cell} is {visible.total(cell)}, not in {lower[cell]} .. {upper[cell]}"
