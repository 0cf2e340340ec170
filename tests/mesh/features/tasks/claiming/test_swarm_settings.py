"""A swarm's `capacity` and `expires_after` take effect, and a misplaced setting is reported."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.core.errors import BackPressure, Precondition
from tests.mesh.features.automation.running import Clock, clock
from tests.mesh.features.members import Member, mesh_of

pytestmark = pytest.mark.full


__all__ = ["clock"]


async def ready(member: Member) -> set[str]:
    return {task["title"] for task in await member.do("ready")}


async def test_capacity_limits_concurrent_claims(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        swarm = await anna.new("swarm", kind="swarm", set={"capacity": "1"})
        first, second, _ = [await anna.new(title, under=swarm) for title in "abc"]
        await anna.do("claim", "one", node=first)
        assert await ready(anna) == set()
        with pytest.raises(BackPressure):
            await anna.do("claim", "two", node=second)
        await anna.do("pause", node=swarm)
        await anna.do("resume", node=swarm)
        await anna.do("update", node=swarm, set={"capacity": "2"})
        assert await ready(anna) == {"b", "c"}
        await anna.do("update", node=swarm, set={"agents_max": "1"})
        assert await ready(anna) == set()


async def test_tasks_inherit_expires_after(tmp_path: Path, clock: Clock) -> None:
    async with mesh_of(tmp_path) as members:
        anna = members.anna
        swarm = await anna.new("swarm", kind="swarm", set={"expires_after": "5m"})
        project = await anna.new("project", kind="project", under=swarm)
        task = await anna.new("inherits", under=project)
        await anna.new("own", under=project, set={"expires_after": "1h"})
        await anna.new("outside")
        assert await ready(anna) == {"inherits", "own", "outside"}
        clock.ahead_s = 301
        assert await ready(anna) == {"own", "outside"}
        with pytest.raises(Precondition, match="expired"):
            await anna.do("claim", node=task)
        await anna.do("redrive", node=swarm)
        assert "inherits" in await ready(anna)
        clock.ahead_s += 302
        assert "inherits" not in await ready(anna)
        await anna.do("update", node=swarm, set={"expires_after": ""})
        await anna.do("redrive", node=task)
        assert "inherits" in await ready(anna)


@pytest.mark.parametrize(("kind", "name"), [("project", "capacity"), ("deal", "max_retries")])
async def test_a_setting_that_may_be_a_field_of_the_users_own_gets_a_warning(
    tmp_path: Path, kind: str, name: str
) -> None:
    async with mesh_of(tmp_path) as members:
        created = await members.anna.do("create", title="x", kind=kind, set={name: "1"})
        assert created["fields"][name] == "1"
        (warning,) = members.anna.context.warnings
        assert name in warning
