"""A person's claim does not expire with inactivity, unlike a process's."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.core.errors import Conflict
from tests.mesh.features.members import mesh_of

pytestmark = pytest.mark.full


async def test_persons_claim_survives_while_the_machine_is_off(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, bob = mesh.anna, await mesh.join("bob")
        by_person, by_agent = await bob.new("his"), await bob.new("its")
        await bob.do("claim", "@bob", node=by_person, person=True)
        await bob.do("claim", "coder", node=by_agent)
        await mesh.agree(anna, bob)
        await mesh.close("bob")
        anna.node.beats.isolated_ms = 7 * 86_400_000
        states = {agent["task"]["title"]: agent["state"] for agent in await anna.do("agents")}
        assert states == {"his": "away", "its": "silent"}
        assert (await anna.do("show", node=by_person))["claim"]["away"]
        assert (await anna.do("claim", "other", node=by_agent))["claim"]["won"]
        with pytest.raises(Conflict, match="bob at bob, whose machine is unreachable") as caught:
            await anna.do("claim", "@anna", node=by_person, person=True)
        assert "--force" in caught.value.hint
        await anna.do("release", "@anna", node=by_person, force=True)
        assert (await anna.do("claim", "@anna", node=by_person, person=True))["claim"]["won"]
