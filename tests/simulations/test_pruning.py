"""The scenario `pruning`, with budgets, and on odd seeds with small pages of the log's index."""

import os
from collections import Counter

import pytest

from simulations.bugs import always_return, patched
from simulations.pruned_history import History
from simulations.run import simulate
from simulations.scenarios import plan_of
from tests.simulations.pruned_budgets import Budgets
from tests.tiers import tiered

#: The cases that many seeds together must reach.
CASES = {
    *("orders followed", "orders skipped", "items erased", "late writes", "stubs"),
    *("forks settled", "forks carried", "revocation", "adoption", "runners dropped"),
    *("crash_in_rewrite", "crash_after_rename", "disk_full"),
}


def run(seed):
    """Return the violations of one run, and how often it reached each case."""
    worlds = []

    def watch(world):
        worlds.append(world)
        return Budgets(world)

    with patched("mesh.replica.state.paged_index", "PAGE_ENTRIES", lambda n: 5 if seed % 2 else n):
        result = simulate(plan_of("pruning", seed=seed), watchers=[watch], raises=False)
    return result.violations, worlds[0].one(History).reached + Counter(result.faults)


@pytest.mark.parametrize("number", tiered(range(2), quick=0, full=1))
def test_a_fresh_seed_violates_no_invariant(number):
    assert run(int(os.environ["MESH_SIM_SEED"]) + number)[0] == ()


#: Seeds that once failed, and what happens in them.
FOUND = {
    82184: "a move below a chosen item is adopted during the pruning",
    82242: "a key is repeated whose only create is on a lost branch",
    82299: "a revoked host leaves before it has made its stub",
    83254: "the keeper prunes again between a late run and its stub",
    83296: "a stub's only author is revoked after another host has written on it",
    83468: "a forked host restates a claim that has ended",
    84016: "a revoked run is adopted while its task is being pruned",
    85213: "a fork takes the parent of a stub, which another host then restates",
    3157298925: "a laptop moves a keyed task, of which it knows only a create on a lost branch",
}


@pytest.mark.parametrize("seed", tiered(FOUND, quick=0, full=3))
def test_a_seed_that_once_failed_holds(seed):
    assert run(seed)[0] == (), FOUND[seed]


@pytest.mark.slow
@pytest.mark.search
def test_many_fresh_seeds_hold_and_reach_every_case(record_property):
    first, reached = int(os.environ["MESH_SIM_SEED"]), Counter()
    for seed in range(first, first + int(os.environ.get("MESH_SIM_SEEDS", "100"))):
        violations, cases = run(seed)
        assert not violations, f"MESH_SIM_SEED={seed}"
        reached += cases
    record_property("summary", dict(reached))
    assert reached.keys() >= CASES


@pytest.mark.slow
def test_budgets_notice_a_manifest_without_sums():
    with patched("mesh.features.budgets.pruned_spending:_Sums", "add", always_return(None)):
        violations, _ = run(2)
    assert violations[0].startswith("budgets: ")
