"""A night with a rate."""

import pytest

from tests.nights.night import Night
from tests.nights.world import Violation

pytestmark = pytest.mark.integration


@pytest.fixture
def night(tmp_path):
    night = Night(0, tmp_path, [], route="push", agent="codex", merge=False)
    night.limits.rate = 1, 20
    return night


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_all_work_lands_below_a_rate(night):
    assert len(night.run().limits._started) >= len(night.planned)


@pytest.mark.full
def test_a_node_that_ignores_the_rate_is_noticed(night, monkeypatch):
    for module in ("rates", "arbitration"):
        monkeypatch.setattr(f"mesh.features.tasks.claiming.{module}.rates_on", lambda *_: [])
    with pytest.raises(Violation, match=r"^a rate holds"):
        night.run()
