"""
Reading a list as a plan: each step waits for the one before it.

Neighbours with a parallel mark start together, and the next step waits for all of them. A phase is
a step made of steps. Nothing waits for a step that is closed or deferred.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Sequence
from itertools import groupby
from typing import Final

from crdt.classes import define, field
from mesh.core.errors import UsageError
from mesh.features.imports.items import Item

#: Guesses, far above any plan. Two parallel phases have a link for each pair of their steps.
STEPS_MAX: Final = 2_000
DEPTH_MAX: Final = 50
#: spec-kit writes `[P]`, and templates for Kiro write `(P)`.
_PARALLEL: Final = re.compile(
    r"\[P\](?!\()|(?<!\w)\(P\)|(?i:[(\[](?:(?:can run )?in )?parallel[)\]])"
)
_NEEDS: Final = "blocks"


def is_open(item: Item) -> bool:
    closed = ("completed", "cancelled", "blocked")
    return item.kind == "task" and item.fields.get("status") not in closed


def put_in_order(items: Sequence[Item]) -> None:
    """Add the prerequisites that the order of *items* implies. Those that the file states win."""
    if len(items) > STEPS_MAX:
        raise UsageError(
            f"a plan has at most {STEPS_MAX} items, and this file has {len(items)}",
            hint="split it, or leave out --in-order",
        )
    known = {item.id for item in items}
    plan = _Plan()
    for item in items:
        plan.children[item.parent if item.parent in known else ""].append(item)
        plan.waiting[item.id].add(item.parent)
        for other in (other for kind, other in item.links if kind == _NEEDS):
            plan.waiting[other].add(item.id)
    plan.place(None, [], 0)


@define
class _Plan:
    children: dict[str, list[Item]] = field(factory=lambda: defaultdict(list))
    #: Who waits for each item, by a link or as its parent.
    waiting: dict[str, set[str]] = field(factory=lambda: defaultdict(set))
    preceding: dict[str, list[str]] = field(factory=dict)

    def _link(self, task: Item, before: list[str]) -> list[str]:
        """Make *task* wait; return those of *before* that wait for it instead."""
        later = _reachable(self.waiting, task.id)
        pending = list(before)
        self.preceding[task.id] = before
        for other in pending:
            if other in later:
                pending += [it for it in self.preceding[other] if it not in pending]
            elif task.id not in self.waiting[other]:
                task.links.append((_NEEDS, other))
                self.waiting[other].add(task.id)
        return [other for other in before if other in later]

    def place(self, item: Item | None, before: list[str], depth: int) -> list[str]:
        """Start *item* after *before*; return what the next step waits for."""
        if depth > DEPTH_MAX:
            raise UsageError(f"the plan nests deeper than {DEPTH_MAX} levels", hint="flatten it")
        is_held = item is not None and item.fields.get("status") == "blocked"
        passed = self._link(item, before) if item and (is_open(item) or is_held) else []
        last = before
        for _, group in groupby(self.children[item.id if item else ""], key=_group):
            ends = dict.fromkeys(end for step in group for end in self.place(step, last, depth + 1))
            last = list(ends) or last
        if item and is_open(item):
            return [item.id, *passed]
        return [] if is_held or last is before else last


def _group(item: Item) -> str | None:
    is_parallel = _PARALLEL.search(item.title) or "parallel" in item.sets.get("labels", ())
    return None if is_parallel else item.id


def _reachable(edges: dict[str, set[str]], start: str) -> set[str]:
    found = {start}
    pending = [start]
    while pending:
        pending += (new := edges[pending.pop()] - found)
        found |= new
    return found
