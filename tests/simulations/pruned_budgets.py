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
from simulations.pruning.history import History
from simulations.pruning.pruners import Pruners, either


def with_spending(keeper: Host, horizon_ms: int) -> Generator[None, None, Choice]:
    choice, replica = (yield from either(keeper, horizon_ms)), keeper.running.replica
    notes = yield from spending_notes(replica, choice.floors, choice.items, keeper.now.wall_ms)
    return evolve(choice, notes=notes)


def used(replica: Replica) -> Amounts:
    total, store = PrunedSpending(replica).used(replica.store.root, -1), replica.store
    for item in store.origins:
        if store.exists(item) and not is_stub(store, item):
            for run in counted_runs(replica, item):
                total = total.plus(Amounts(1, run.reported.tokens or 0))
    return total


@define(eq=False)
class Budgets(Checker):
    """Checks that a budget on the whole mesh has used as much as without pruning."""

    NAME: ClassVar[str] = "budgets"

    def __attrs_post_init__(self) -> None:
        self.world.one(Pruners).policy = with_spending

    def quiesced(self) -> None:
        keeper, whole = self.world.hosts[0], self.world.one(History).unpruned()
        found, expected = used(keeper.running.replica), used(whole.running.replica)
        what = f"has used {found[:2]} runs and tokens, but {expected[:2]} without pruning"
        # A late claim counts as a run, even if a pruned one would have beaten it.
        is_covered = found.runs >= expected.runs and found.tokens >= expected.tokens
        self.require(keeper, what, that=is_covered)
        # A revocation does not refund pruned runs.
        if not self.world.watch.faults["revocation"]:
            self.require(keeper, what, that=found.tokens == expected.tokens)
