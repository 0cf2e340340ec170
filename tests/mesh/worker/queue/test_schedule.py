"""Which delivery a lander tries next, and how a turn assigns blame."""

from __future__ import annotations

import pytest

from mesh.core.backoff import Backoff
from mesh.worker.forge.protocol import ForgeDown, TokenRefused
from mesh.worker.git.remotes.remote import Offline
from mesh.worker.queue import turn as steps
from mesh.worker.queue.schedule import SHARED_RETRY_S, Blame, Entry, Schedule

LATER_S = 400


def blocked(queue, error):
    schedule = Schedule()
    for entry in queue:
        schedule.block(entry, error, 0)
    return schedule


@pytest.mark.parametrize("kind", [Offline, ForgeDown, TokenRefused])
def test_one_delivery_tries_for_all_but_starves_none(kind):
    queue = [Entry(name, "commit", is_held=False) for name in "ab"]
    schedule = blocked(queue, kind("away"))
    assert schedule.next(queue, [], [], LATER_S) == queue[0]
    assert schedule.next(queue, [], ["a"], LATER_S) is None
    assert schedule.next(queue, [], ["a"], SHARED_RETRY_S) == queue[1]


@pytest.mark.parametrize(
    "first", [Entry("a", "commit", is_held=False, after=("b",)), Entry("a", "commit", is_held=True)]
)
def test_a_delivery_that_can_have_no_turn_tries_for_nobody(first):
    queue = [first, Entry("b", "commit", is_held=False)]
    assert blocked(queue, Offline("away")).next(queue, [], [], LATER_S) == queue[1]


@pytest.mark.parametrize(
    ("is_repair", "on_merge", "on_target", "end"),
    [
        (False, 127, 127, steps.CannotRun()),
        (True, 126, 126, steps.CannotRun()),
        (False, 127, 0, steps.Return(is_conflict=False, target_passed=True)),
        (False, 127, 1, steps.TargetJudged(passed=False)),
        (True, 127, 1, steps.Return(is_conflict=False)),
        (True, 1, None, steps.Return(is_conflict=False)),
        (False, 1, None, steps.TargetJudged(passed=False, is_fresh=False)),
    ],
)
def test_a_check_that_cannot_start_anywhere_blames_nobody(is_repair, on_merge, on_target, end):
    schedule = Schedule()
    schedule.judge_target("target", Blame.TARGET, 0)
    turn = steps.Turn(schedule, has_check=True, patience_s=0, is_repair=is_repair)
    action = turn.handle(steps.Merged("target", "merge", is_predicted=False), 0)
    while isinstance(action, steps.Check):
        action = turn.handle(steps.Checked(on_target if action.on_target else on_merge), 0)
    assert action == end


def test_a_pause_doubles_to_its_limit_and_starts_again_with_a_new_subject():
    backoff = Backoff()
    assert backoff.is_due(0)
    pauses = [backoff.pause(10, 2, 9, "a") for _ in range(2_000)]
    assert (pauses[:4], pauses[-1]) == ([2, 4, 8, 9], 9)
    assert [backoff.is_due(*at) for at in ((18, "a"), (19, "a"), (10, "b"))] == [False, True, True]
    assert backoff.pause(10, 2, 9, "b") == 2
