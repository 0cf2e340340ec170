"""Invariants hold when Byzantine members are revoked and try to revoke others."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest
from attrs import evolve

from simulations.command import format_result
from simulations.run import Plan, Result, simulate
from simulations.scenarios import plan_of
from simulations.world import World
from tests.simulations.revocations import Revocations
from tests.tiers import tiered

#: Random seeds per test run.
FRESH = 3


def run(plan: Plan) -> tuple[Result, Revocations]:
    watchers: list[Revocations] = []

    def watch(world: World) -> Revocations:
        watchers.append(Revocations(world))
        return watchers[0]

    return simulate(plan, watchers=(watch,)), watchers[0]


def check(result: Result, revocations: Revocations) -> None:
    """Check that every host has revoked the attackers, and no other member."""
    assert result.violations == (), result.violations
    assert revocations.revoked and any(revocations.signed.values())
    world = revocations.world
    revoked = {world.hosts[number].signer.public for number in revocations.revoked}
    honest = {host.signer.public for host in world.honest}
    for host in world.honest:
        members = set(host.running.replica.entry_store.ledger.members())
        assert honest <= members and not revoked & members, host.name


@pytest.mark.full
def test_attackers_are_revoked_and_cannot_revoke_others() -> None:
    check(*run(plan_of("byzantine", seed=1, nodes=6, minutes=1)))


@pytest.mark.parametrize("number", tiered(range(FRESH), quick=0, full=1))
def test_random_seed_violates_no_invariant(
    number: int, record_property: Callable[[str, object], None]
) -> None:
    # tests/conftest.py sets MESH_SIM_SEED and prints the `summary` property.
    seed = int(os.environ["MESH_SIM_SEED"]) + number
    plan = evolve(plan_of("byzantine", nodes=6, minutes=1), seed=seed)
    result, revocations = run(plan)
    record_property("summary", f"revocations, {format_result(result)}")
    check(result, revocations)
