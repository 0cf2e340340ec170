"""A claim that names a braked task succeeds, and says that the brake is on."""

import pytest

from tests.mesh.features.members import mesh_of


@pytest.mark.full
@pytest.mark.parametrize("paused", ["/Shop", "/Shop/Login"])
@pytest.mark.parametrize("is_brake", [True, False])
async def test_a_claim_warns_of_the_brake_but_not_of_a_pause(tmp_path, paused, is_brake):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        await anna.new("Shop", kind="project")
        task = await anna.new("Login", under="/Shop")
        short = (await anna.do("pause", node=paused, now=is_brake))["short"]
        warnings = anna.context.warnings
        warnings.clear()
        assert (await anna.do("claim", "desk", node=task))["claim"]["won"]
        assert ["the brake is on" in it and short in it for it in warnings] == [True] * is_brake
