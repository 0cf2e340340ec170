"""Which failures of a real loop make a backlog or a pause."""

import logging
from contextlib import suppress

import pytest

import mesh
from mesh.storage.loop_registry import loop_registrations
from tests.mesh.api.sdk.serving import stages

pytestmark = pytest.mark.integration

SCORES = {0: 0.1, 1: 0.9}


def returns_scores(_):
    return SCORES


def stores_scores(task):
    return task.step("classify", lambda: SCORES)


def catches_the_refusal(task):
    with suppress(mesh.Fail):
        stores_scores(task)


def returns_too_much(_):
    return "x" * 5_000_000


def gives_up(_):
    raise mesh.Fail("the result has no JSON form")


def serve_until_paused(m, handler, under, **options):
    """Serve until the queue is empty or the loop pauses; return the calls, and whether it has."""
    calls = []
    pauses = []

    def counted(task):
        calls.append(task.id)
        return handler(task)

    def drain_at_a_pause(record):
        if "this worker pauses" in record.getMessage():
            pauses.append(record)
            for registration in loop_registrations(m.session.state.link.home):
                registration.drain()
        return True

    logging.getLogger("mesh").addFilter(drain_at_a_pause)
    try:
        m.serve(counted, under=under, until_empty=True, **options)
    finally:
        logging.getLogger("mesh").removeFilter(drain_at_a_pause)
    return calls, bool(pauses)


@pytest.mark.parametrize("handler", [returns_scores, stores_scores, catches_the_refusal])
def test_results_without_a_json_form_pause_the_loop_after_three_calls(m, jobs, handler):
    tasks = [m.create("Review", under=jobs) for _ in range(24)]
    calls, has_paused = serve_until_paused(m, handler, jobs, replay=True)
    assert (len(calls), has_paused) == (3, True)
    assert sorted(stages(m, tasks)) == ["failed"] * 3 + ["ready"] * 21


@pytest.mark.parametrize("handler", [returns_too_much, gives_up])
def test_other_final_failures_do_not_pause_the_loop(m, jobs, handler):
    tasks = [m.create("Review", under=jobs) for _ in range(4)]
    calls, has_paused = serve_until_paused(m, handler, jobs, patience="1h")
    assert (len(calls), has_paused) == (4, False)
    assert set(stages(m, tasks)) == {"failed"}


def test_tasks_that_arrive_one_by_one_in_an_outage_pause_the_loop(m, jobs):
    def handler(task):
        if task.title not in titles:
            titles.add(task.title)
            m.create(f"Letter {len(titles)}", under=jobs)
        raise ConnectionError("the provider is down")

    titles = set()
    m.create("Letter 0", under=jobs)
    _, has_paused = serve_until_paused(m, handler, jobs)
    assert has_paused
    assert len(titles) <= 21
    assert m.list(under=jobs, status="failed") == []
