"""
Random writes on partitioned machines, and the state that they must converge to.

Each side knows only the common base and its own writes. The expected result of every acknowledged
write is computed here from the definitions alone: last-writer-wins registers, add-wins sets,
counters that add up, logs that lose nothing, and a tree with one parent per Worknode and no cycle.
"""

from __future__ import annotations

import random
import threading
from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

from attrs import define, field

from tests.acceptance.machine import Caller, CallFailed, Machine

WRITES_PER_SIDE: Final = 200
BASE_WORKNODES: Final = 24
#: All sides write to the first `HOT` base Worknodes, and archive the last `ARCHIVED`.
HOT: Final = 6
ARCHIVED: Final = 4
LABELS: Final = ("red", "green", "blue", "old")
#: Fields in which the last write wins. Descriptions and notes merge instead.
REGISTERS: Final = ("title", "external_ref", "close_reason", "type")

#: One write as `history` shows it: (Worknode, action, field, value).
Row = tuple[str, str, str, str]


@define(eq=False)
class Base:
    """The state that all sides share before the partition."""

    project: str
    nodes: list[str]
    rows: Counter[tuple[str, Row]]

    @classmethod
    def make(cls, machine: Machine) -> Base:
        """Create a project with tasks, which the machine's peers then replicate."""
        project = machine.call("create", title="storm", kind="project")["id"]
        nodes = [
            machine.call(
                "create", title=f"task {number}", under=project, set=[["labels", ["old"]]]
            )["id"]
            for number in range(BASE_WORKNODES)
        ]
        base = cls(project, nodes, Counter())
        base.rows = history(machine, base.nodes)
        return base


@define(eq=False)
class Side:
    """One machine's writes during the partition."""

    number: int
    machine: Machine
    base: Base
    author: str
    #: The acknowledged writes, as `history` must show them.
    rows: Counter[Row] = field(factory=Counter)
    created: list[str] = field(factory=list)
    refused: int = 0
    acknowledged: int = 0
    #: Worknode, field → the values that this side set, in their order.
    registers: dict[tuple[str, str], list[str]] = field(factory=dict)
    #: (Worknode, label) → whether the base's add is still present here, and whether this side's is.
    labels: dict[tuple[str, str], tuple[bool, bool]] = field(factory=dict)
    counters: Counter[str] = field(factory=Counter)
    comments: Counter[tuple[str, str]] = field(factory=Counter)
    _parents: dict[str, str] = field(factory=dict)
    _call: Caller = field(init=False)
    _error: BaseException | None = None

    def __attrs_post_init__(self) -> None:
        self._call = self.machine.caller()
        self._parents = dict.fromkeys(self.base.nodes, self.base.project)
        for node in self.base.nodes:
            self.labels[node, "old"] = (True, False)

    def run(self, rng: random.Random, writes: int) -> None:
        """Write until *writes* are acknowledged. An exception is kept for `check`."""
        try:
            self._start_cycle()
            while self.acknowledged < writes:
                self._write_one(rng)
            # No peer is reachable, but this signs the pending writes.
            self._call("sync")
        except BaseException as error:  # noqa: BLE001 - raised in the test's own thread
            self._error = error
        finally:
            self._call.close()

    def check(self) -> None:
        if self._error is not None:
            raise self._error

    def _write_one(self, rng: random.Random) -> None:
        actions = (self._set, self._label, self._count, self._comment, self._move, self._create)
        (action,) = rng.choices(actions, (6, 5, 3, 3, 3, 2))
        if rng.random() < 0.03:
            action = self._archive
        action(rng)

    def _record(self, node: str, verb: str, name: str, value: object) -> None:
        self.acknowledged += 1
        self.rows[node, verb, name, str(value)] += 1

    def _target(self, rng: random.Random) -> str:
        """Choose a Worknode: usually one that all sides write to, or else any, even archived."""
        if rng.random() < 0.6:
            return rng.choice(self.base.nodes[:HOT])
        return rng.choice(self.base.nodes + self.created)

    def _set(self, rng: random.Random) -> None:
        node, name = self._target(rng), rng.choice(REGISTERS)
        value = f"{self.machine.name}-{self.acknowledged}"
        self._call("update", node=node, set=[[name, value]])
        self.registers.setdefault((node, name), []).append(value)
        self._record(node, "set", name, value)

    def _label(self, rng: random.Random) -> None:
        node, label = self._target(rng), rng.choice(LABELS)
        old, own = self.labels.get((node, label), (False, False))
        if (old or own) and rng.random() < 0.5:
            self._call("update", node=node, remove=[["labels", label]])
            self.labels[node, label] = (False, False)
            self._record(node, "remove", "labels", None)
        else:
            self._call("update", node=node, add=[["labels", label]])
            self.labels[node, label] = (old, True)
            self._record(node, "add", "labels", label)

    def _count(self, rng: random.Random) -> None:
        node, amount = self._target(rng), rng.randint(1, 9)
        action = rng.choice(("add", "remove"))
        self._call("update", node=node, **{action: [["retry_count", amount]]})
        amount = amount if action == "add" else -amount
        self.counters[node] += amount
        self._record(node, "increment", "work:retry_count", amount)

    def _comment(self, rng: random.Random) -> None:
        node = self._target(rng)
        text = f"{self.machine.name} says {self.acknowledged}"
        # Some are LOCAL writes, which are batched before they are signed.
        self._call("update", node=node, add=[["comments", text]], local=rng.random() < 0.3)
        self.comments[node, text] += 1
        self._record(node, "append", "comment:comments", {"text": text})

    def _create(self, rng: random.Random) -> None:
        parent = rng.choice([self.base.project, *self.base.nodes, *self.created])
        title = f"{self.machine.name} made {self.acknowledged}"
        node = self._call("create", title=title, under=parent)["id"]
        self.created.append(node)
        self._parents[node] = parent
        self._record(node, "create", "kind", "task")
        self.rows[node, "set", "title", title] += 1
        self.registers[node, "title"] = [title]

    def _start_cycle(self) -> None:
        """Move one Worknode under the next; the three sides' moves together form a cycle."""
        cycle = self.base.nodes[:3]
        self._move_under(cycle[self.number], cycle[(self.number + 1) % 3])

    def _move(self, rng: random.Random) -> None:
        node = rng.choice(self.base.nodes[:-ARCHIVED] + self.created)
        self._move_under(node, rng.choice([self.base.project, *self.base.nodes, *self.created]))

    def _move_under(self, node: str, parent: str) -> None:
        if self._parents[node] == parent:
            return
        try:
            self._call("move", node=node, under=parent)
        except CallFailed as failed:
            if failed.error["code"] != "precondition":
                raise
            # The move would form a cycle that this side can see.
            self.refused += 1
            return
        self._parents[node] = parent
        self._record(node, "move", "parent", parent)

    def _archive(self, rng: random.Random) -> None:
        node = rng.choice(self.base.nodes[-ARCHIVED:])
        if self._parents[node] != "":
            self._call("archive", node=node)
            self._parents[node] = ""
            self._record(node, "archive", "parent", ".trash")


def write_concurrently(machines: Sequence[Machine], base: Base, *, seed: int) -> list[Side]:
    """Let all machines write at once, each from its own thread."""
    sides = [
        Side(number, machine, base, machine.status()["node_id"][:8])
        for number, machine in enumerate(machines)
    ]
    threads = [
        threading.Thread(
            target=side.run, args=(random.Random(f"{seed} {side.number}"), WRITES_PER_SIDE)
        )
        for side in sides
    ]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    for side in sides:
        side.check()
    return sides


# -- afterwards ---------------------------------------------------------------------------------


def history(machine: Machine, nodes: Sequence[str]) -> Counter[tuple[str, Row]]:
    """Count the valid writes to *nodes* by (author, row)."""
    found: Counter[tuple[str, Row]] = Counter()
    for node in nodes:
        for row in machine.call("history", node=node, limit=10_000):
            # Of moves that together would form a cycle, only some take effect.
            assert row["counts"] or row["did"] == "move", row
            author = row["by"].rstrip(")").rpartition("(")[2]
            found[author, (node, row["did"], row["field"], str(row["value"]))] += 1
    return found


def all_ids(machine: Machine) -> Counter[str]:
    """Count how often each Worknode is listed, including archived ones."""
    listed = machine.call("list") + machine.call("list", archived=True)
    return Counter(worknode["id"] for worknode in listed)


def check_all(machine: Machine, base: Base, sides: Sequence[Side]) -> None:
    """Check that *machine* has every side's acknowledged writes exactly once."""
    created = [node for side in sides for node in side.created]
    nodes = base.nodes + created
    expected = base.rows.copy()
    for side in sides:
        expected.update({(side.author, row): count for row, count in side.rows.items()})
    found = history(machine, nodes)
    assert found == expected, (expected - found, found - expected)
    ids = all_ids(machine)
    assert set(ids.values()) == {1}, [node for node, count in ids.items() if count > 1]
    assert set(nodes) <= set(ids)
    shown = {node: machine.call("show", node=node) for node in nodes}
    _check_parents(shown, base)
    for node in nodes:
        _check_fields(machine, node, shown[node], sides)


def _check_parents(shown: dict[str, Any], base: Base) -> None:
    """Check that every chain of parents ends at the project or in the trash."""
    for node, view in shown.items():
        seen: list[str] = []
        here = node
        while here in shown:
            assert here not in seen, f"a cycle: {seen}"
            seen.append(here)
            here = shown[here]["parent"]
        assert here in {base.project, None}, (node, here)
        assert (here is None) == view["archived"], view


def _check_fields(machine: Machine, node: str, view: dict[str, Any], sides: Sequence[Side]) -> None:
    fields = view["fields"]
    assert fields.get("retry_count", 0) == sum(side.counters[node] for side in sides)
    comments = Counter(comment["text"] for comment in fields.get("comments", []))
    assert comments == Counter(
        {text: n for side in sides for (at, text), n in side.comments.items() if at == node}
    )
    for label in LABELS:
        states = [side.labels.get((node, label), (False, False)) for side in sides]
        # Any side's removal removes the base's add, but a side's own add survives the others'.
        is_present = all(old for old, _ in states) or any(own for _, own in states)
        assert (label in fields.get("labels", [])) == is_present, (node, label, states, fields)
    for name in REGISTERS:
        last = [side.registers[node, name][-1] for side in sides if (node, name) in side.registers]
        if last:
            assert fields[name] in last, (node, name, fields[name], last)
