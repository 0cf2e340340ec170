"""
The node's rounds over its hard budgets, which keep the notes of `budget_shares` up to date.

Each reading of a hard budget notes what is left of it, in case another machine goes silent. A pass
reads the budgets that are in use or have changed, and a few of the others in turn. An idle budget's
amounts do not change, so its older note is still right. A pass therefore costs the same however
many budgets are idle.
"""

from __future__ import annotations

from typing import Final

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.features.budgets.spending import hard_budgets, one_reading, spending_on
from mesh.node.node import Node
from mesh.worknode.state.change_feed import ChangeFeed

#: The idle budgets that one pass reads. A guess.
IDLE_PER_PASS: Final = 8


@define(eq=False)
class BudgetRounds:
    """The budgets that the present round has yet to read."""

    _remaining: list[WorknodeId] = field(factory=list)
    _feed: ChangeFeed = field(factory=ChangeFeed)

    def note_contacts(self, node: Node) -> None:
        """Make one pass. Cost: O(claimed tasks, and items that have changed since the last one)."""
        store = node.replica.store
        self._feed.attach(store, rarely=True)
        self._remaining = self._remaining or hard_budgets(node)
        due = {*self._remaining[-IDLE_PER_PASS:]}
        del self._remaining[-IDLE_PER_PASS:]
        if due:
            due.update(node.tasks.settings.budgeted_in_use(), store.notable(self._feed.changed))
        self._feed.changed.clear()
        with one_reading():
            for item in sorted(due):
                if (row := node.tasks.indexed_row(item)) is not None and row.has_hard_budget:
                    spending_on(node, item)
