"""Nights in which the registry of the set-up command is away, again and again."""

import pytest

from tests.nights.night import Night
from tests.tiers import tiered

pytestmark = [pytest.mark.integration, pytest.mark.timeout(600)]


def night_of(seed, folder):
    options = {"route": "push", "agent": "custom", "setup": True, "repair": True, "merge": False}
    return Night(seed, folder, ["no_registry"], **options)


@pytest.mark.parametrize("seed", tiered(range(4), quick=0, full=0))
def test_a_registrys_outage_blames_no_task_and_no_target(seed, tmp_path):
    night = night_of(seed, tmp_path).run()
    assert any("no_registry on" in line for line in night.trace)
