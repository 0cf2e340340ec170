"""Every short schedule again, with a pruning on one machine before the machines meet."""

import pytest

from mesh.replica.write.stubs import LateWrites
from tests.lifecycle.schedules import every_schedule, play, verdict_after_pruning
from tests.lifecycle.world import STARTS
from tests.tiers import tiered

pytestmark = pytest.mark.full


@pytest.mark.parametrize("depth", tiered([2, 3], quick=1, full=0))
@pytest.mark.parametrize("start", STARTS)
async def test_every_short_schedule_holds_across_a_pruning(start, depth):
    found = await every_schedule(start, depth, verdict=verdict_after_pruning)
    assert len(found) >= 3**depth
    assert not {steps: broken for steps, broken in found.items() if broken}


async def test_a_missing_stub_is_noticed(monkeypatch):
    monkeypatch.setattr(LateWrites, "stubs", lambda *_: [])
    *_, broken = await play("running", "a:cancel b:cancel b:reopen", verdict=verdict_after_pruning)
    assert broken == ["pruning: late work is shown to no person"]
