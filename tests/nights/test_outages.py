"""Nights in which the registry of the set-up command is away, again and again."""

import pytest

from tests.nights.night import Night
from tests.nights.world import Violation
from tests.tiers import tiered

pytestmark = [pytest.mark.integration, pytest.mark.timeout(600)]


def night_of(seed, folder):
    options = {"route": "push", "agent": "custom", "setup": True, "repair": True, "merge": False}
    return Night(seed, folder, ["no_registry"], **options)


@pytest.mark.parametrize("seed", tiered(range(8), quick=0, full=1))
def test_a_registrys_outage_blames_no_task_and_no_target(seed, tmp_path):
    night = night_of(seed, tmp_path).run()
    assert any("no_registry on" in line for line in night.trace)


@pytest.mark.slow
def test_a_repair_that_starts_without_a_second_look_is_noticed(tmp_path, monkeypatch):
    monkeypatch.setattr("mesh.worker.landing.early_check.require_broken", lambda _: None)
    with pytest.raises(Violation, match="no agent repairs a target for an outage"):
        for seed in range(8):
            (tmp_path / str(seed)).mkdir()
            night_of(seed, tmp_path / str(seed)).run()
