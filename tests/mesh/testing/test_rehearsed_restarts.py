"""Rehearsals of handlers that restart, and of questions that time out."""

import itertools

import pytest

import mesh
from mesh.testing import RehearsalFailed, rehearsals

pytestmark = [pytest.mark.full, pytest.mark.integration]


def test_each_part_and_each_restart_is_interrupted():
    charges = []
    unstored = []

    def subscription(task):
        task.step("charge", charges.append, task.input)
        unstored.append(task.input)
        if task.receive(timeout="30d") == "stop":
            return task.input
        return task.restart(task.input + 1)

    names = []
    for rehearsal in rehearsals(subscription, input=1, messages=["go on", "stop"]):
        charges.clear()
        unstored.clear()
        assert (rehearsal.run(), charges) == (2, [1, 2]), rehearsal
        names.append((str(rehearsal).removeprefix("rehearsal "), list(unstored)))

    assert names == [
        ("without an interruption", [1, 2]),
        ("stopped before step 1 ('charge')", [1, 2]),
        ("stopped before step 2 ('restart')", [1, 1, 2]),
        ("stopped before step 3 ('charge')", [1, 2]),
        ("stopped before its result", [1, 2, 2]),
    ]


def test_a_later_part_that_fails_or_waits_in_vain_is_named():
    def failing(task):
        if task.input:
            raise mesh.Fail("no card")
        task.restart(1)

    def waiting(task):
        return task.receive() if task.input else task.restart(1)

    with pytest.raises(RehearsalFailed, match="has failed: no card"):
        next(rehearsals(failing)).run()
    with pytest.raises(RehearsalFailed, match="is stuck: it waits for a message"):
        next(rehearsals(waiting)).run()


@pytest.mark.parametrize("virtual", [False, True])
def test_a_question_times_out_if_its_answer_is_none(virtual):
    def refund(task):
        if task.input is None:
            task.restart(task.confirm("Refund?", timeout="2d"))
        return [task.input, task.confirm("Apologize?", timeout="2d")]

    answers = {"Refund?": None, "Apologize?": "yes"}
    for rehearsal in itertools.islice(rehearsals(refund, answer=answers.get, virtual=virtual), 2):
        assert rehearsal.run() == [False, True], rehearsal


def test_a_question_without_a_timeout_needs_an_answer():
    rehearsal = next(rehearsals(lambda task: task.confirm("Refund?"), answer=lambda _: None))

    with pytest.raises(mesh.UsageError, match=r"invalid answer to 'Refund\?': None"):
        rehearsal.run()
