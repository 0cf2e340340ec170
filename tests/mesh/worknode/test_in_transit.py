"""A task whose entries may still be in transit is briefly withheld from offers."""

import pytest

from capability.ops import OP_CLAIM, OP_REGISTER, OP_RELEASE, OP_RESULT
from crdt.cells import dot
from crdt.hlc import COUNTER_BITS
from mesh.worknode.backlog.task import IN_TRANSIT_MS, _in_transit_ms
from mesh.worknode.state.task_state import Step, TaskState


def step(n, code, value=None, *, cites=()):
    """Return a step of attempt 1. Its entry *n* has the author *n*, and was written at *n* ms."""
    return Step(n << COUNTER_BITS, dot(n, 0), code, b"", 1, value, cites)


CLAIM = step(1, OP_CLAIM)
RELEASE = step(2, OP_RELEASE, value=True, cites=(CLAIM.at,))


def until_ms(*steps):
    return _in_transit_ms(TaskState.replay(steps, lambda n: (bytes([n]), 0, b"")))


@pytest.mark.parametrize("latest", [step(3, OP_CLAIM), step(3, OP_RESULT, (True, None))])
def test_a_claim_or_success_without_an_effect_defers_a_free_task(latest):
    assert until_ms(CLAIM, RELEASE, latest) == 3 + IN_TRANSIT_MS


def test_a_released_task_is_available_immediately():
    assert until_ms(CLAIM, RELEASE) == 0
    assert until_ms(CLAIM, RELEASE, step(3, OP_RESULT, (False, None))) == 0
    assert until_ms(CLAIM, RELEASE, step(3, OP_CLAIM), step(4, OP_REGISTER, "pending")) == 0


def test_unclaimed_held_and_finished_tasks_are_not_deferred():
    assert until_ms() == 0
    assert until_ms(CLAIM, step(3, OP_CLAIM)) == 0
    assert until_ms(CLAIM, step(2, OP_REGISTER, "completed"), step(3, OP_CLAIM)) == 0
