"""What tasks inherit follows every change of their ancestors, although it is cached."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import pytest

from mesh.core.errors import LocalError
from mesh.features.budgets.spending import is_hard
from mesh.features.policy.starts import rates_on
from mesh.worknode.lifecycle.gates import gates_over
from mesh.worknode.state import inheritance
from mesh.worknode.swarms.tenants import tenant_of
from mesh.worknode.syntax.text import id_bytes
from simulations.checkers.caches import stale_inheritance
from tests.mesh.features.members import mesh_of


def a_change(random, swarms):
    swarm, other = random.sample(swarms, 2)
    amount = random.randint(1, 99)
    return random.choice(
        [
            ("budget_set", {"node": swarm, "runs": amount}),
            ("budget_set", {"node": swarm, "runs": amount, "each_tenant": True}),
            ("budget_rate", {"node": swarm, "rate": f"{amount}/1m"}),
            ("budget_rate", {"node": swarm, "rate": f"{amount}/1m", "each_tenant": True}),
            ("gate_add", {"on": swarm, "name": f"gate-{amount}", "human": True}),
            ("update", {"node": swarm, "tenants": True}),
            ("move", {"node": swarm, "under": other}),
            ("archive", {"node": swarm}),
            ("unarchive", {"node": swarm}),
        ]
    )


async def stale_values(tmp_path, seed):
    """Change rules and places on two nodes, and return what either has cached wrongly."""
    random, stale, done = Random(seed), [], set()
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        swarms = [await anna.new("top", kind="swarm")]
        for number in range(5):
            swarms.append(await anna.new(f"s{number}", kind="swarm", under=random.choice(swarms)))
        tasks = [id_bytes(await anna.new("task", under=swarm)) for swarm in swarms]
        for _ in range(40):
            operation, arguments = a_change(random, swarms)
            with suppress(LocalError):
                await anna.do(operation, **arguments)
                done.add(operation)
            for member in (anna, ben):
                await member.node.settled()
                store = member.node.replica.store
                stale += stale_inheritance(store)
                for read in (gates_over, is_hard, rates_on, tenant_of):
                    for task in tasks:
                        read(store, task)
    assert done >= {"budget_set", "budget_rate", "gate_add", "update", "move"}
    return stale


@pytest.mark.parametrize("items_max", [65_536, 5])
async def test_no_cached_value_outlasts_a_change(tmp_path, monkeypatch, items_max):
    monkeypatch.setattr(inheritance, "_ITEMS_MAX", items_max)
    assert await stale_values(tmp_path, seed=items_max) == []


async def test_the_checker_finds_a_cache_that_misses_changes(tmp_path, monkeypatch):
    monkeypatch.setattr(inheritance.Inheritance, "forget", lambda *_: None)
    # With that bug, `budget_set` would not find the budget for its answer.
    monkeypatch.setattr("mesh.features.budgets.budgets.budgets_on", lambda *_: [None])
    found = " ".join(await stale_values(tmp_path, seed=5))
    for name in ("ancestors", "gates_at", "limits_from", "tenancy_of"):
        assert f"cached {name} of" in found
