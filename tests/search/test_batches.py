"""Batches that pay a provider: drawn ones, its bad days, and a scenario for each seeded bug."""

from __future__ import annotations

import os
import subprocess
import sys
from random import Random

import pytest

from tests.acceptance.machine import REPOSITORY
from tests.judging.history import ALL
from tests.search.features import event_of
from tests.search.features.batches import KINDS
from tests.search.running import play, search
from tests.search.scenarios import draw_scenario
from tests.tiers import tiered

pytestmark = pytest.mark.timeout(600)

#: A seed has one of these sets of features.
MIXES = ((), ("Budget",), ("Regions",), ("Prerequisites",), ("Budget", "Regions"))
DAY_TASKS = 40


def search_batch(seed):
    search(seed, seed, *(f"--only={name}" for name in ("Batches", *MIXES[seed % len(MIXES)])))


@pytest.mark.parametrize("seed", tiered(range(45), quick=0, full=4))
def test_a_drawn_batch_has_no_violation(seed):
    search_batch(seed)


@pytest.mark.slow(shares=5)
def test_new_batches_have_no_violation(campaign):
    for seed in campaign():
        search_batch(seed)


def test_the_seeds_draw_every_kind_of_worker_task_and_fault():
    scenarios = [draw_scenario(seed, ["Batches"]) for seed in range(45)]
    events = [event for it in scenarios for event in it["events"]]
    drawn = {it["arguments"][0] if it["act"] == "trouble" else it["act"] for it in events}
    stops = {"cancellation": "cancel_a_run", "reopening": "reopen", "cancelled_swarm": "cancel"}
    assert drawn >= {stops.get(kind, kind) for kind in KINDS}

    tasks = [task for it in scenarios for task in it["tasks"]]
    assert len({instruction[0] for task in tasks for instruction in task["program"]}) == 7
    assert any(task["is_bad"] for task in tasks) and not all(task["has_retries"] for task in tasks)

    workers = {
        "loops" if host in it["features"]["Batches"]["loops"] else it["is_threaded"]
        for it in scenarios
        for host, jobs in it["features"]["Batches"]["jobs"].items()
        if jobs == 20
    }
    assert workers == {"loops", True, False}


def batch(programs, *events, jobs, is_threaded=False, features=None, **settings):
    """The hosts are those that *jobs* names."""
    return {
        "seed": 1,
        "hosts": dict.fromkeys(jobs, ""),
        "is_threaded": is_threaded,
        "tasks": [{"key": f"T{number}", "program": it} for number, it in enumerate(programs)],
        "events": sorted(events, key=lambda event: event["at"]),
        "features": {"Batches": {"jobs": jobs, **settings}, **(features or {})},
    }


def decision(at, act, key):
    return {"at": at, "act": act, "host": "a", "key": key}


def history_without_violation(scenario):
    outcome = play(scenario)
    found = outcome.violations
    assert not found, "\n".join(f"{checker}: {text}" for checker, text in found)
    return outcome.history


def requests(count, seconds):
    return [["request", seconds]] * count


#: Each shows one of the bugs in `tests/mutants/breaks.py`.
SCENARIOS = {
    "lost host": batch(
        # There are as many tasks as jobs, so each host gets some.
        [requests(1, 12)] * 24,
        event_of(6, "kill", "b"),
        event_of(30, "start", "b"),
        jobs={"a": 8, "b": 8, "c": 8},
    ),
    "reopening": batch(
        [requests(1, 8)],
        decision(2, "cancel", "T0"),
        decision(3, "reopen", "T0"),
        jobs={"a": 3},
        is_threaded=True,
    ),
    "costly task": batch(
        [requests(20, 1), requests(1, 25)],
        # After the last event, the budget is raised.
        decision(30, "resume", ALL),
        jobs={"a": 3},
        features={"Budget": {"calls": 30, "calls_per_task": 30}},
    ),
    "brake": batch(
        [requests(6, 2)] * 2,
        decision(3, "brake", ALL),
        decision(15, "resume", ALL),
        jobs={"a": 3},
        is_threaded=True,
    ),
    "wrong key": batch(
        [requests(1, 8)] * 6,
        event_of(0, "trouble", "b", "wrong_key", 130),
        jobs={"a": 1, "b": 8},
    ),
    "three runs": batch(
        [[["step", 1], ["stumble"], ["step", 1], ["stumble"], ["step", 1]]], jobs={"a": 1}
    ),
    "two refunds": batch([[["refund"], ["refund"]]], jobs={"a": 1}),
}


@pytest.mark.full
@pytest.mark.parametrize("name", SCENARIOS)
def test_a_fixed_batch_has_no_violation(name):
    history_without_violation(SCENARIOS[name])


def day(*troubles, calls=1, tasks=DAY_TASKS, jobs=None, **settings):
    """Return a batch with no other fault than the provider's troubles."""
    dice = Random(0)
    programs = [[["request", dice.uniform(1, 3)] for _ in range(calls)] for _ in range(tasks)]
    events = [event_of(0, "trouble", *trouble) for trouble in troubles]
    scenario = batch([], *events, jobs=jobs or {"a": 20}, **settings) | {"heartbeat_s": 15}
    # The tasks arrive after the troubles have begun.
    for number, program in enumerate(programs):
        task = {"key": f"T{number}", "program": program}
        scenario["events"].append(event_of(0, "arrive", "a", task))
    return scenario


def arrivals(scenario):
    return [event for event in scenario["events"] if event["act"] == "arrive"]


def failed(history):
    return {failure["key"] for failure in history["given_up"]}


@pytest.mark.full
def test_an_agent_of_four_calls_slows_down_to_a_rate_limit():
    history = history_without_violation(day(("a", "rate_limit", 600, 1), calls=4))
    assert failed(history) == set()
    assert history["end"][-1]["t"] < history["trouble"][0]["end"]
    assert 0 < len(history["refused"]) < 2 * DAY_TASKS
    assert len(history["requests"]) < 1.5 * 4 * DAY_TASKS


@pytest.mark.parametrize(
    "loops",
    [
        pytest.param([], id="serve", marks=pytest.mark.full),
        pytest.param(["a"], id="work", marks=pytest.mark.slow),
    ],
)
def test_a_backlog_outlasts_five_minutes_of_mixed_errors(loops):
    scenario = day(("a", "outage", 300), loops=loops)
    for number in (7, 30):
        arrivals(scenario)[number]["arguments"][0]["is_bad"] = True
    history = history_without_violation(scenario)
    assert failed(history) == {"T7", "T30"}
    statuses = [it["status"] for it in history["refused"] if it["status"] != 400]
    assert len(set(statuses)) > 2 and len(statuses) < 50


@pytest.mark.slow
def test_tasks_that_arrive_eight_at_a_time_outlast_an_outage():
    scenario = day(("a", "outage", 200))
    for number, arrival in enumerate(arrivals(scenario)):
        arrival["at"] = 10 * (number // 8)
    assert failed(history_without_violation(scenario)) == set()


@pytest.mark.slow
def test_patience_spares_a_short_queue_that_meets_a_wrong_key_and_a_rate_limit():
    # Without it, this day meets two limits of the manual: 16 open tasks are no backlog, and the
    # rate limit lets a task succeed every few seconds.
    troubles = (("b", "wrong_key", 150), ("a", "rate_limit", 150, 0.3))
    scenario = day(*troubles, tasks=16, jobs={"a": 8, "b": 8}, patience=600)
    assert failed(history_without_violation(scenario)) == set()


@pytest.mark.full
def test_a_batch_replays_exactly_in_another_process():
    first = ledger_shown(hash_seed="1")
    assert len(first) > 50
    assert ledger_shown(hash_seed="2") == first


def ledger_shown(*, hash_seed):
    command = (sys.executable, "-m", "tests.search", "show", "0", "--only=Batches")
    environment = os.environ | {"PYTHONHASHSEED": hash_seed}
    shown = subprocess.check_output(command, cwd=REPOSITORY, env=environment, text=True)
    # A seed decides what happens, but not the hash of the state.
    return [line for line in shown.splitlines() if " settled " not in line]
