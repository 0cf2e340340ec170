"""The budgets' part of the scenario `pruning`. It needs features, which the simulator lacks."""

from __future__ import annotations

from collections.abc import Generator
from itertools import chain
from typing import ClassVar

from attrs import define, evolve

from capability.ops import Append
from mesh.features.agents.usage import USAGE, counted_runs
from mesh.features.budgets.pruned_spending import Amounts, PrunedSpending, spending_notes
from mesh.replica.pruning.choice import Choice
from mesh.replica.replica import Replica
from mesh.worknode.resumption.pruned import is_stub
from mesh.worknode.syntax.text import to_json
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


def awaiting_departed_authors(keeper: Host, whole: Replica) -> list[int]:
    """
    Return the tokens of each late run whose author left the mesh before its stub arrived.

    The report is in the keeper's log, but only its author knew where the task was.
    """
    entries, world, runs = keeper.running.replica.entry_store, keeper.world, set()
    staying = {host.signer.public for host in world.honest}
    for n, index in chain.from_iterable(entries.fold.waiting.values()):
        author, op = entries.table.authors[n], world.decoder.operations(entries.read(n))[index]
        if author not in staying and isinstance(op.payload, Append) and op.payload.name == USAGE:
            runs.add((op.node, author, to_json(op.payload.value)["attempt"]))
    return [
        run.reported.tokens
        for task in {it[0] for it in runs if whole.store.exists(it[0])}
        for run in counted_runs(whole, task)
        if run.reported.tokens and (task, whole.author_of(run.claim.at), run.claim.attempt) in runs
    ]


@define(eq=False)
class Budgets(Checker):
    """Checks that a budget on the whole mesh has used as much as without pruning."""

    NAME: ClassVar[str] = "budgets"

    def __attrs_post_init__(self) -> None:
        self.world.one(Pruners).policy = with_spending

    def quiesced(self) -> None:
        keeper, whole = self.world.hosts[0], self.world.one(History).unpruned()
        found, expected = used(keeper.running.replica), used(whole.running.replica)
        stranded = awaiting_departed_authors(keeper, whole.running.replica)
        self.world.one(History).reached["runs without a stub"] += len(stranded)
        expected = expected[0] - len(stranded), expected[1] - sum(stranded)
        what = f"has used {found} runs and tokens, but {expected} without pruning"
        if self.world.watch.faults["revocation"]:
            # A revocation does not refund pruned runs.
            self.require(keeper, what, that=found[1] >= expected[1])
        else:
            self.require(keeper, what, that=found == expected)
