"""The five rules hold on every short schedule and on long random ones, and notice seeded bugs."""

import pytest

from mesh.features.tasks.finishing import reconciler
from mesh.features.tasks.goals import rival_plans
from mesh.worknode.lifecycle import endings
from mesh.worknode.lifecycle.endings import ENDINGS, Ending, was_unknown_to_it
from mesh.worknode.lifecycle.facts import Accepted, Delivered, Objected, Returned
from tests.lifecycle.schedules import every_schedule, play, random_schedule
from tests.lifecycle.world import STARTS
from tests.tiers import tiered

pytestmark = pytest.mark.full


@pytest.mark.parametrize("depth", tiered([2, 4], quick=1, full=0))
@pytest.mark.parametrize("start", STARTS)
async def test_every_short_schedule_holds(start, depth):
    found = await every_schedule(start, depth)
    assert len(found) >= 3**depth
    assert not {steps: broken for steps, broken in found.items() if broken}


@pytest.mark.parametrize("first", tiered(range(0, 200, 20), quick=0, full=3))
async def test_long_schedules_hold(first):
    for seed in range(first, first + 20):
        schedule, broken = await random_schedule(seed)
        assert not broken, schedule


@pytest.mark.slow
async def test_new_long_schedules_hold(campaign):
    for seed in campaign(100):
        schedule, broken = await random_schedule(seed)
        assert not broken, schedule


@pytest.mark.parametrize(
    "schedule",
    [
        ("approved", "a:conflict a:deliver b:conflict"),
        ("new", "a:deliver a:attest a:land b:deliver"),
        ("new", "a:cancel b:ask b:answer"),
        ("holds", "a:land a:reopen a:deliver b:land"),
        ("landed", "a:reopen a:deliver a:land a:revert"),
        ("archives", "a:land b:archive ab:meet a:archive-project"),
        ("archives", "a:land b:archive ab:meet a:archive-project a:comment"),
        # Mergify 3212 and 5113, Evergreen 6325 and 2028: a close or a return raced with the merge.
        ("pull-request", "a:merge b:feedback b:deliver b:propose"),
        ("pull-request", "a:cancel b:feedback b:deliver b:propose"),
        ("pushed", "b:cancel a:land"),
        ("pushed", "b:conflict b:deliver b:land"),
        # Beads 865 and 911, Dex 111: a stale machine reopened what was closed.
        ("no-target", "a:deliver a:approve b:ask b:answer"),
        ("running", "b:cancel a:fail a:deliver", "ab", "b"),
        ("proposed-goal", "a:cancel b:approve b:work b:work"),
        ("proposed-goal", "a:reject b:approve b:work"),
        ("unattended-goal", "a:plan b:plan b:work"),
        ("unattended-goal", "a:plan b:plan bc:meet ab:meet c:work c:work", "abc"),
    ],
    ids=" ".join,
)
async def test_known_races_hold(schedule):
    assert (await play(*schedule))[2] == []


def _ended_by_any_return(kind):
    return (*ENDINGS, Ending((kind,), by=(Returned,), which=was_unknown_to_it))


_WITHOUT_OBJECTIONS = [ending for ending in ENDINGS if Objected not in ending.by]
BUGS = {
    "only_its_delivery": ("running", 2, endings, "ENDINGS", _ended_by_any_return(Delivered)),
    "decisions_stand": ("built-goal", 2, endings, "ENDINGS", _WITHOUT_OBJECTIONS),
    "landed_is_done": ("approved", 2, endings, "ENDINGS", _ended_by_any_return(Accepted)),
    "one_breakdown": ("unattended-goal", 2, rival_plans, "stray_writes", lambda *_: ()),
    "next_step": ("new", 3, reconciler, "_check_writes", lambda *_: []),
    "agreement": ("built-goal", 2, reconciler, "mirror_writes", lambda _: []),
}


@pytest.mark.parametrize("rule", tiered(BUGS, quick=0, full=1))
async def test_the_enumeration_finds_a_seeded_bug(rule, monkeypatch):
    start, depth, *bug = BUGS[rule]
    monkeypatch.setattr(*bug)
    found = await every_schedule(start, depth)
    assert any(text.startswith(rule) for broken in found.values() for text in broken)
