"""The age of a swarm's queue, on which alerts for missing workers rest, leaves budgets out."""

from __future__ import annotations

import re

import pytest

from tests.mesh.features.automation.scheduled import clock
from tests.mesh.features.members import mesh_of

__all__ = ["clock"]


async def oldest_ready_s(member):
    lines = (await member.do("stats", format="prometheus"))["lines"]
    return float(re.search(r"^mesh_swarm_oldest_ready_seconds\{.*\} (\S+)", lines, re.MULTILINE)[1])


@pytest.mark.parametrize("is_hard", [False, True])
async def test_it_does_not_grow_while_a_budget_is_used_up(tmp_path, clock, is_hard):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        swarm = await anna.new("Texts", kind="swarm", set={"alert_after": "2m"})
        await anna.do("budget_set", node=swarm, runs=1, hard=is_hard)
        begun = await anna.new("Begun", under=swarm)
        await anna.new("Untouched", under=swarm)
        clock.ahead_s = 600
        assert await oldest_ready_s(anna) >= 600

        await anna.do("claim", node=begun)
        await anna.do("release", node=begun)
        clock.ahead_s = 3_600
        assert await oldest_ready_s(anna) == 0

        await anna.do("budget_set", node=swarm, runs=100, hard=is_hard)
        clock.ahead_s += 600
        assert 600 <= await oldest_ready_s(anna) < 3_000
