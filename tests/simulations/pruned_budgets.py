"""The budgets' part of the scenario `pruning`. It needs features, which the simulator lacks."""

from __future__ import annotations

from collections.abc import Generator
from typing import ClassVar

from attrs import define, evolve

from mesh.features.agents.usage import counted_runs
from mesh.features.policy.pruned_spending import Amounts, PrunedSpending, spending_notes
from mesh.replica.pruning.choice import Choice
from mesh.replica.replica import Replica
from mesh.worknode.pruned import is_stub
from simulations.checkers.checker import Checker
from simulations.host import Host
from simulations.pruned_history import History
from simulations.pruning.pruners import Pruners, either


def with_spending(keeper: Host, horizon_ms: int) -> Generator[None, None, Choice]:
    choice, replica = (yield from either(keeper, horizon_ms)), keeper.running.replica
    notes = yield from spending_notes(replica, choice.floors, choice.items, keeper.now.wall_ms)
    return evolve(choice, notes=notes)


def used(replica: Replica) -> tuple[int, int]:
    """Return the runs that reported usage, which has no price here, and their tokens."""
    total, store = PrunedSpending(replica).used(replica.store.root, -1), replica.store
    for item in store.origins:
        if store.exists(item) and not is_stub(store, item):
            for run in counted_runs(replica, item):
                if tokens := run.reported.tokens:
                    total = total.plus(Amounts(tokens=tokens, unpriced_runs=1))
    return total.unpriced_runs, total.tokens


@define(eq=False)
class Budgets(Checker):
    """Checks that a budget on the whole mesh has used as much as without pruning."""

    NAME: ClassVar[str] = "budgets"

    def __attrs_post_init__(self) -> None:
        self.world.one(Pruners).policy = with_spending

    def quiesced(self) -> None:
        keeper, whole = self.world.hosts[0], self.world.one(History).unpruned()
        found, expected = used(keeper.running.replica), used(whole.running.replica)
        what = f"has used {found} runs and tokens, but {expected} without pruning"
        if self.world.watch.faults["revocation"]:
            # A revocation does not refund pruned runs.
            self.require(keeper, what, that=found[1] >= expected[1])
        else:
            self.require(keeper, what, that=found == expected)
