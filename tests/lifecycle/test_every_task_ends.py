"""Each cycle in a task's life uses something up or needs a person, and each state has an exit."""

import pytest

from mesh.runs.outcomes import Outcome
from mesh.worknode.lifecycle.stage import Stage
from tests.lifecycle.whole_life import ENDS, TROUBLES, By, Setting, explore
from tests.lifecycle.world import Start

PLAIN = Start(lands=False)
LANDING = Start()
GOAL = Start(goal={"judge": True}, lands=False, needs_approval=False)
SETTINGS = {
    "failures": Setting(PLAIN, "ask cancel reopen"),
    "deaths": Setting(PLAIN, "interrupt crash"),
    "takeovers": Setting(PLAIN, "takeover"),
    "subtasks": Setting(PLAIN, "split"),
    "stops": Setting(LANDING, "pause brake"),
    "reviews": Setting(Start(gate={"review": "Read it"}), "break hold"),
    "approvals": Setting(Start(gate={"human": True}, lands=False), ""),
    "returns": Setting(LANDING, "conflict stale refuse"),
    "feedback": Setting(LANDING, "feedback correct"),
    "goals": Setting(GOAL, ""),
    "exceptions": Setting(PLAIN, "defer outage"),
}


async def require_an_end(setting):
    graph = await explore(setting)

    assert graph.endless_cycle(By.MESH) == []
    assert graph.dead_ends() == []
    # Otherwise a task could end by never meeting its troubles.
    assert setting.troubles <= graph.moves
    return graph


def test_the_settings_have_every_outcome_and_trouble():
    assert {report.outcome for _, report in ENDS.values()} == set(Outcome)
    assert set().union(*(it.troubles for it in SETTINGS.values())) == TROUBLES


@pytest.mark.full
@pytest.mark.parametrize("name", SETTINGS)
async def test_every_task_ends_or_waits_for_a_person(name):
    await require_an_end(SETTINGS[name])


@pytest.mark.slow
@pytest.mark.timeout(3_600)
async def test_no_trouble_renews_the_allowance_of_another():
    troubles = "interrupt crash takeover split conflict feedback ask hold"
    await require_an_end(Setting(LANDING, troubles))


@pytest.mark.slow
@pytest.mark.timeout(3_600)
async def test_a_person_can_stop_and_revive_a_task_in_every_stage():
    troubles = "pause brake cancel reopen ask split conflict"
    graph = await require_an_end(Setting(Start(gate={"review": "Read it"}), troubles))
    assert {state.stage for state in graph.edges} == set(Stage)


@pytest.mark.parametrize("move", ["defer", "outage"])
async def test_the_named_exceptions_can_repeat_for_ever(move):
    graph = await explore(Setting(PLAIN, move))
    assert set(graph.endless_cycle(By.MESH, By.EXCEPTION)) == {"claim", move}


async def never(*_):
    return False


BUGS = {
    "fail": (PLAIN, "worknode.lifecycle.status._is_spent", lambda *_: False),
    "interrupt": (PLAIN, "features.tasks.outcomes.claim_outcomes.rerun_writes", lambda *_: []),
    "takeover": (PLAIN, "features.runs.worker_queue._fail_if_taken_too_often", never),
    "conflict": (LANDING, "features.landing.queue.is_free", lambda *_: True),
    "plan": (GOAL, "features.tasks.goals.judgement._next_round", lambda *_: 1),
}


@pytest.mark.full
@pytest.mark.parametrize("move", BUGS)
async def test_a_limit_that_is_ignored_is_noticed(monkeypatch, move):
    start, target, wrong = BUGS[move]
    monkeypatch.setattr(f"mesh.{target}", wrong)
    graph = await explore(Setting(start, move if move in TROUBLES else ""))
    assert move in graph.endless_cycle(By.MESH)


async def test_a_pause_that_nothing_lifts_is_noticed(monkeypatch):
    monkeypatch.setattr("mesh.worknode.decisions.stops.lift", lambda *_: [])
    assert ("pause",) in (await explore(Setting(PLAIN, "pause"))).dead_ends()
