"""Invariants hold when Byzantine members are revoked and try to revoke others."""

from __future__ import annotations

import os
from collections.abc import Callable

import pytest
from attrs import evolve

from simulations.command import in_words
from simulations.revoking import Revocations
from simulations.run import Plan, Result, simulate
from simulations.scenarios import plan_of
from simulations.world import World

#: Fresh seeds of one run of the tests.
FRESH = 3


def run(plan: Plan) -> tuple[Result, Revocations]:
    made: list[Revocations] = []

    def watch(world: World) -> Revocations:
        made.append(Revocations(world))
        return made[0]

    return simulate(plan, watchers=(watch,)), made[0]


def check(result: Result, revocations: Revocations) -> None:
    """Liars are out everywhere, and nobody else is."""
    assert result.violations == (), result.violations
    assert revocations.out and any(revocations.signed.values())
    world = revocations.world
    out = {world.hosts[number].signer.public for number in revocations.out}
    honest = {host.signer.public for host in world.honest}
    for host in world.honest:
        members = set(host.running.replica.held.ledger.members())
        assert honest <= members and not out & members, host.name


def test_attackers_are_revoked_and_cannot_revoke_others() -> None:
    check(*run(plan_of("byzantine", seed=1, nodes=6, minutes=1)))


@pytest.mark.parametrize("number", range(FRESH))
def test_random_seed_violates_no_invariant(
    number: int, record_property: Callable[[str, object], None]
) -> None:
    # Both names are those of tests/conftest.py, which draws the first seed and prints what is said.
    seed = int(os.environ["MESH_SIM_SEED"]) + number
    plan = evolve(plan_of("byzantine", nodes=6, minutes=1), seed=seed)
    result, revocations = run(plan)
    record_property("said", f"revocations, {in_words(result)}")
    check(result, revocations)
