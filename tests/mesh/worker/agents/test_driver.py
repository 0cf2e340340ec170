"""
Outcomes and usage of agent runs.

`recorded/` has the output of the versions in `tests/agents/package.json` against the scripted
model, without timestamps and unread metadata.
"""

from __future__ import annotations

import json
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.operations.arguments import check
from mesh.operations.specs import OPERATIONS
from mesh.runs.outcomes import Fault, Outcome
from mesh.worker.agents import run as agent_run
from mesh.worker.agents.codex import reset_time
from mesh.worker.agents.driver import PROFILES
from mesh.worker.agents.run import FIRST_RETRY_S_MAX
from mesh.worker.protocols import Abort
from tests.mesh.worker.agents.conversing import RECORDED, conclude, recorded, result_event, start


@pytest.mark.parametrize(
    ("agent", "requests", "cost"),
    [("claude", 3, 0.0102), ("codex", 4, None), ("gemini", 3, None), ("opencode", 3, 0.00765)],
)
def test_a_finished_run_has_its_answer_usage_and_session(agent: str, requests: int, cost: float):
    report = conclude(agent, recorded(agent, "done").replace("Added hello", "DONE: Added hello"))
    assert (report.outcome, report.text) == (Outcome.DONE, "Added hello.txt.")
    usage = report.records[0].arguments
    assert (usage["input_tokens"], usage["output_tokens"]) == (700 * requests, 30 * requests)
    assert usage["cost"] == pytest.approx(cost)
    assert len(usage["agent_session"]) > 20


@pytest.mark.parametrize("agent", PROFILES)
def test_a_refused_agent_has_not_done_the_task(agent: str):
    report = conclude(agent, recorded(agent, "refused"))
    assert report.outcome is Outcome.TASK_FAILED and "no permission" in report.text


@pytest.mark.parametrize("agent", PROFILES)
def test_a_run_that_is_cut_short_is_not_done_even_with_exit_code_0(agent: str):
    lines = recorded(agent, "done").splitlines()
    assert conclude(agent, "\n".join(lines[:-1])).outcome is Outcome.TASK_FAILED


@pytest.mark.parametrize("agent", PROFILES)
def test_a_bad_key_is_the_workers_fault(agent: str):
    report = conclude(agent, recorded(agent, "login"), 1)
    assert (report.outcome, report.fault) == (Outcome.WORKER_FAILED, Fault.LOGIN)


@pytest.mark.parametrize("agent", ["claude", "codex", "gemini"])
def test_a_used_up_quota_is_the_workers_fault(agent: str):
    report = conclude(agent, recorded(agent, "quota"), 1)
    assert (report.outcome, report.fault) == (Outcome.WORKER_FAILED, Fault.QUOTA)
    resets = {"claude": 2_000_000_000, "codex": datetime(2033, 5, 18, 3, 34).timestamp()}  # noqa: DTZ001
    assert report.reset_at_s == resets.get(agent)


def test_opencode_is_ended_when_it_silently_waits_for_a_quota():
    now_s = 0.0
    run = start("opencode", clock=lambda: now_s)
    run.feed("stderr", (RECORDED / "opencode-quota.txt").read_text())
    run.feed("stdout", "")
    now_s += FIRST_RETRY_S_MAX + 1
    with pytest.raises(Abort) as caught:
        run.feed("stdout", "")
    assert caught.value.report.fault is Fault.QUOTA


def test_codex_names_only_the_time_of_a_reset_today():
    now = datetime(2030, 1, 2, 9).astimezone()
    expected = now.replace(hour=15, minute=6).timestamp()
    assert reset_time("You've hit your usage limit. Try again at 3:05 PM.", now) == expected


@pytest.mark.parametrize(
    ("message", "status", "outcome"),
    [
        ("Prompt is too long", 400, Outcome.TASK_FAILED),
        ("Credit balance is too low", 400, Outcome.WORKER_FAILED),
        ("Overloaded", 529, Outcome.WORKER_FAILED),
    ],
)
def test_other_errors_are_blamed_by_their_cause(message: str, status: int, outcome: Outcome):
    output = result_event(message, is_error=True, api_error_status=status)
    assert conclude("claude", output, 1).outcome is outcome


def test_an_agent_that_does_not_start_costs_no_attempt():
    run = start("gemini")
    run.feed("stderr", "Please set an Auth method or specify GEMINI_API_KEY")
    report = run.finish(41)
    assert (report.outcome, report.fault) == (Outcome.WORKER_FAILED, Fault.LOGIN)


@pytest.mark.parametrize(
    ("answer", "outcome", "text"),
    [
        ("DONE: Handles 429 and a bad API key.", Outcome.DONE, "Handles 429 and a bad API key."),
        ("Details.\n\n**DONE:** Added login", Outcome.DONE, "Added login\n\nDetails."),
        ("I tried.\n\nFAILED: no libfoo", Outcome.TASK_FAILED, "no libfoo"),
        ("**QUESTION**: Guests?\nOr not?", Outcome.NEEDS_ANSWER, "Guests?\nOr not?"),
        ("DONE: Fixed\n```\nFAILED: a.o\n```", Outcome.DONE, "Fixed\n```\nFAILED: a.o\n```"),
        ("QUESTION:", Outcome.TASK_FAILED, "no reason"),
    ],
)
def test_the_last_verdict_of_the_answer_decides(answer: str, outcome: Outcome, text: str):
    report = conclude("claude", result_event(answer))
    assert (report.outcome, report.text) == (outcome, text)


def test_an_agent_may_finish_despite_a_refusal_if_it_says_so():
    output = result_event(
        "DONE: used the local copy", permission_denials=[{"tool_name": "WebFetch"}]
    )
    assert conclude("claude", output).outcome is Outcome.DONE


def test_an_overlong_line_is_skipped(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(agent_run, "LINE_CHARACTERS_MAX", 200)
    output = f"{result_event('DONE: short')}\n{result_event('x' * 500)}\n"
    assert conclude("claude", output).text == "short"


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=300),
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(st.text(max_size=3), inner),
    max_leaves=3,
)


@given(st.sampled_from(sorted(RECORDED.glob("*.jsonl"))), JSON, st.data())
def test_any_value_in_any_event_gives_a_valid_report(path: Path, value: Any, data: st.DataObject):
    events = [json.loads(line) for line in path.read_text(encoding="utf-8").splitlines()]
    parent = data.draw(st.sampled_from(events))
    key = data.draw(st.sampled_from(sorted(parent)))
    while isinstance(parent[key], dict) and parent[key] and data.draw(st.booleans()):
        parent = parent[key]
        key = data.draw(st.sampled_from(sorted(parent)))
    parent[key] = value
    report = conclude(path.name.partition("-")[0], "\n".join(map(json.dumps, events)))
    for call in report.records:
        arguments = {name: value for name, value in call.arguments.items() if value is not None}
        assert check(OPERATIONS[call.operation].arguments, arguments)["attempt"] == 1


def codex_event(**event: object) -> str:
    return json.dumps(event) + "\n"


RECONNECTING = codex_event(
    type="error",
    message="Reconnecting... waiting for network (Connection failed: error sending request)",
)


def test_codex_is_ended_when_it_only_reconnects():
    now_s = 0.0
    run = start("codex", clock=lambda: now_s)
    run.feed("stdout", RECONNECTING)
    now_s += FIRST_RETRY_S_MAX + 1
    with pytest.raises(Abort) as caught:
        run.feed("stdout", RECONNECTING)
    assert caught.value.report.fault is Fault.NETWORK


def test_codex_may_think_after_it_has_reconnected_and_wait_longer_in_mid_turn():
    now_s = 0.0
    run = start("codex", clock=lambda: now_s)
    item = codex_event(type="item.completed", item={"type": "reasoning"})
    for pause_s, text in ((0, RECONNECTING), (600, ""), (0, item), *[(40, RECONNECTING)] * 3):
        now_s += pause_s
        run.feed("stdout", text)
    now_s += 40
    with pytest.raises(Abort):
        run.feed("stdout", RECONNECTING)
