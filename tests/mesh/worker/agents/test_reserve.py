"""Reading the allowances that agents report, and pausing at a reserve."""

import json
import os
from random import Random

import pytest

from cli.output.query import subscription_lines
from mesh.core.allowances import ALLOWANCES_MAX, UNDATED_S, Allowance
from mesh.features.reporting.problems import allowances
from mesh.runs.breaker import Breaker
from mesh.runs.outcomes import Outcome, Report
from mesh.storage import login_usage
from mesh.worker.agents import claude, codex
from mesh.worker.agents.reserve import Reserve
from mesh.worker.agents.transcript import Transcript
from mesh.worker.clock import SYSTEM
from tests.mesh.features.members import mesh_of

NOW_S = 1_800_000_000
CLAUDE, CODEX = claude.PROFILE, codex.PROFILE
#: As Claude Code 2.1.358 and Codex 0.177.3 have written them.
WINDOWS = {
    "five_hour": {"utilization": 0.42, "resetsAt": NOW_S + 999},
    "seven_day_overage_included": {"utilization": 0.3, "resetsAt": NOW_S + 9_999},
}
LIMITS = {
    "limit_id": "codex",
    "primary": {"used_percent": 42.5, "window_minutes": 10_079, "resets_at": NOW_S},
    "secondary": None,
}


@pytest.fixture(autouse=True)
def _own_logins(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("CLAUDE_CODE_OAUTH_TOKEN", "first")
    for name in ("ANTHROPIC_API_KEY", "ANTHROPIC_AUTH_TOKEN", "CLAUDE_CONFIG_DIR"):
        monkeypatch.delenv(name, raising=False)


def of_claude(**info):
    CLAUDE.read_event(told := Transcript(), {"type": "rate_limit_event", "rate_limit_info": info})
    return [it[:3] for it in told.allowances]


def of_codex(limits):
    line = {"timestamp": "2027-01-15T08:00:00.000Z", "payload": {"rate_limits": limits}}
    request = CODEX.conversation.read_request(line)
    return list(request.allowances) if request else []


def test_claude_code_reports_each_window_or_only_the_one_that_is_low():
    assert of_claude(status="allowed", rateLimitType="five_hour", unifiedWindows=WINDOWS) == [
        ("5 hours", 42, NOW_S + 999),
        ("7 days, overage included", 30, NOW_S + 9_999),
    ]
    week = {"rateLimitType": "seven_day", "resetsAt": NOW_S}
    assert of_claude(status="allowed", **week) == []
    assert of_claude(status="allowed_warning", utilization=0.9, **week) == [("7 days", 90, NOW_S)]
    assert of_claude(status="rejected", **week) == [("7 days", 100, NOW_S)]
    assert of_claude(status="rejected", rateLimitType="overage") == []


def test_the_windows_of_codex_are_named_by_their_length_and_family():
    assert of_codex(LIMITS) == [("7 days", 42.5, NOW_S, NOW_S)]
    other = {**LIMITS, "limit_id": "codex_bengalfox", "limit_name": "Spark"}
    assert of_codex(other)[0].name == "7 days, Spark"
    assert of_codex(None) == of_codex({"primary": None}) == []


def test_codex_is_asked_for_the_general_limit_only_if_a_models_own_hides_it(tmp_path, monkeypatch):
    week = {"usedPercent": 95, "windowDurationMins": 10_080, "resetsAt": NOW_S}
    answer = {"id": "limits", "result": {"rateLimits": {"primary": None, "secondary": week}}}
    compact = json.dumps(answer, separators=(",", ":"))
    (tmp_path / "codex").write_text(f"#!/bin/sh\necho '{{\"id\":1}}'\necho '{compact}'\nexec cat\n")
    (tmp_path / "codex").chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    models_own = of_codex({**LIMITS, "limit_id": "codex_bengalfox", "limit_name": "Spark"})

    assert CODEX.missing_allowances(models_own, SYSTEM) == [Allowance("7 days", 95, NOW_S)]
    assert CODEX.missing_allowances(of_codex(LIMITS), SYSTEM) == []


@pytest.mark.parametrize("seed", range(3))
def test_any_report_can_be_stored_and_read_again(seed, tmp_path):
    random, reserve = Random(seed), Reserve(tmp_path, tmp_path, 20)
    odd = [None, True, -1, 0, 0.5, 1e11, 1e300, float("nan"), "x" * 99, [], {}, NOW_S]

    def window():
        keys = ("utilization", "resetsAt", "used_percent", "window_minutes", "resets_at")
        return random.choice([{key: random.choice(odd) for key in keys}, *odd[:2], []])

    for number in range(40):
        windows = random.choice([{f"w{number}": window()}, *odd])
        found = of_claude(status="rejected", rateLimitType=window(), unifiedWindows=windows)
        found += of_codex({"limit_id": random.choice(odd), "primary": window()})
        reserve.note(CLAUDE, [Allowance(*it) for it in found], NOW_S)
        pause = reserve.pause(CLAUDE, NOW_S)
        assert pause is None or NOW_S < pause.reset_at_s < NOW_S + 40 * 86_400
    assert len(login_usage.read_all(tmp_path)[0].allowances) <= ALLOWANCES_MAX


@pytest.mark.parametrize(("used", "is_paused"), [(100 * 0.57, False), (57.01, True), (120, True)])
def test_a_worker_pauses_only_with_less_than_the_reserve_left(used, is_paused, tmp_path):
    reserve = Reserve(tmp_path, tmp_path, 43)
    reserve.note(CLAUDE, [Allowance("5 hours", used, NOW_S + 60)], NOW_S)
    assert bool(reserve.pause(CLAUDE, NOW_S)) is is_paused
    assert reserve.pause(CLAUDE, NOW_S + 60) is reserve.pause(CODEX, NOW_S) is None


def test_a_reserve_outlasts_its_worker_but_not_a_change_of_login(tmp_path, monkeypatch):
    low = [Allowance("5 hours", 99, NOW_S + 60), Allowance("7 days", 85, NOW_S + 600)]
    Reserve(tmp_path, tmp_path).note(CLAUDE, low, NOW_S)
    assert Reserve(tmp_path, tmp_path, 20).pause(CLAUDE, NOW_S).reset_at_s == NOW_S + 600
    assert Reserve(tmp_path, tmp_path).pause(CLAUDE, NOW_S) is None
    monkeypatch.setenv("CLAUDE_CODE_OAUTH_TOKEN", "second")
    assert Reserve(tmp_path, tmp_path, 20).pause(CLAUDE, NOW_S) is None


def test_an_old_line_of_a_resumed_conversation_replaces_no_newer_report(tmp_path):
    # The home is missing, so the reports cannot be stored either.
    reserve = Reserve(tmp_path / "gone", tmp_path, 20)
    reserve.note(CODEX, [Allowance("7 days", 90, NOW_S + 60, NOW_S)], NOW_S)
    reserve.note(CODEX, [Allowance("7 days", 10, NOW_S + 60, NOW_S - 9)], NOW_S + 1)
    assert reserve.pause(CODEX, NOW_S + 1)
    reserve.note(CODEX, [Allowance("7 days", 0, NOW_S + 60, NOW_S + 2)], NOW_S + 2)
    assert reserve.pause(CODEX, NOW_S + 2) is None


def test_without_a_time_of_reset_one_run_an_hour_looks_again(tmp_path):
    reserve, breaker, starts = Reserve(tmp_path, tmp_path, 20), Breaker(), []
    reserve.note(CODEX, [Allowance("primary", 90)], NOW_S)
    for now_s in range(NOW_S, NOW_S + 3 * 3_600, 600):
        breaker.keep_reserve(reserve.pause(CODEX, now_s), now_s)
        for job in [job for job in "abc" if breaker.admits(job, now_s)]:
            starts.append(now_s - NOW_S)
            reserve.note(CODEX, [Allowance("primary", 90)], now_s)
            breaker.record(job, "task", Report(Outcome.DONE), releases=0, now_s=now_s)
    assert starts == [UNDATED_S, 2 * UNDATED_S]


def test_an_agent_that_reports_nothing_gives_one_warning(tmp_path):
    reserve = Reserve(tmp_path, tmp_path, 20)
    assert "reports no allowance" in reserve.warning_of_silence(CODEX)
    assert reserve.warning_of_silence(CODEX) is None
    assert Reserve(tmp_path, tmp_path).warning_of_silence(CODEX) is None


async def test_every_machines_report_shows_the_allowances_and_usage_limits(tmp_path):
    async with mesh_of(tmp_path) as members:
        anna, ben = members.anna, await members.join("ben")
        now_s = anna.node.now().wall_ms // 1_000 - 5
        reserve = Reserve(anna.node.home.path, tmp_path)
        over = Allowance("5 hours", 99, now_s)
        reserve.note(CLAUDE, [Allowance("7 days", 61.5, now_s + 600), over], now_s)
        reserve.note_limit(CLAUDE, now_s)
        await allowances.publish(anna.node)
        await members.agree(anna, ben)
        report = json.loads(json.dumps(await ben.do("report")))
        week, limit = subscription_lines(report)
        assert week.startswith("allowance of claude on anna (7 days): 62 % used")
        assert limit.startswith("usage limit of claude on anna: last reached")
        assert (await ben.do("report", since="2s"))["usage_limits"] == []


def test_claude_code_reports_the_limit_of_the_requests_own_model():
    own = {"utilization": 0.95, "resets_at": NOW_S, "at_limit": False}
    scopes = {"claimed": own, "others": []}
    assert of_claude(status="allowed", usageScopes=scopes) == [("model's own limit", 95, NOW_S)]
    for malformed in (None, [], {"claimed": 1}, {"claimed": {}}, {"others": [own]}):
        assert of_claude(status="allowed", usageScopes=malformed) == []
