"""Paid credits, service tiers, gateways, keys and outages, as agents report or configure them."""

from __future__ import annotations

import json
import os

import pytest

from mesh.core.tariffs import Tariff
from mesh.features.agents.prices import rates_of
from mesh.worker.agents import claude, codex
from mesh.worker.agents.requests import Requests
from mesh.worker.agents.reserve import Reserve
from mesh.worker.agents.transcript import Launch, Transcript
from tests.mesh.features.members import mesh_of
from tests.mesh.worker.agents.conversing import conclude, result_event

NOW_S = 1_800_000_000


@pytest.fixture(autouse=True)
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in [it for it in os.environ if it.startswith(("CODEX", "OPENAI", "ANTHROPIC"))]:
        monkeypatch.delenv(name)
    (tmp_path / ".codex").mkdir()
    return tmp_path


def of_claude(*, is_paying):
    limit = {"status": "rejected", "resetsAt": NOW_S + 99, "rateLimitType": "five_hour"}
    event = {"type": "rate_limit_event", "rate_limit_info": {**limit, "isUsingOverage": is_paying}}
    claude.PROFILE.read_event(transcript := Transcript(), event)
    return claude.PROFILE, transcript.allowances


def of_codex(*, is_paying):
    window = {"used_percent": 100, "window_minutes": 300, "resets_at": NOW_S + 99}
    limits = {"primary": window, "credits": {"has_credits": is_paying}}
    request = codex.PROFILE.conversation.read_request({"payload": {"rate_limits": limits}})
    return codex.PROFILE, request.allowances


@pytest.mark.parametrize("report", [of_claude, of_codex])
def test_paid_credits_pause_every_worker_that_may_not_use_them(home, report):
    thrifty, spending = Reserve(home, home), Reserve(home, home, allows_credits=True)
    profile, allowances = report(is_paying=True)
    spending.note(profile, allowances, NOW_S)
    assert thrifty.pause(profile, NOW_S).reset_at_s == NOW_S + 99
    assert spending.pause(profile, NOW_S) is thrifty.pause(profile, NOW_S + 99) is None
    spending.note(*report(is_paying=False), NOW_S + 1)
    assert thrifty.pause(profile, NOW_S + 1) is None


def test_each_request_of_codex_has_the_tier_that_was_set_before_it(home):
    lines = []
    for number, tier in enumerate(("priority", None)):
        usage = {"usage": {"input_tokens": 9}, "thread_token_usage": {}, "response_id": number}
        lines += [{"thread_settings": {"service_tier": tier}}, usage]
    (home / "rollout").write_text("".join(f"{json.dumps({'payload': it})}\n" for it in lines))
    requests = Requests(codex.PROFILE.conversation.read_request)
    with (home / "rollout").open("rb") as file:
        requests.read("rollout", file.fileno())
    assert [it.is_fast for it in requests.turn.values()] == [True, False]


@pytest.mark.full
def test_a_fast_tier_costs_more():
    standard, fast = (rates_of(Tariff("gpt-5", 0, is_fast)) for is_fast in (False, True))
    assert fast[0] > standard[0]


@pytest.mark.parametrize(
    ("settings", "hosts"),
    [
        ("", []),
        ('openai_base_url = "https://one.example/v1"', ["one.example"]),
        (
            'model_provider = "x"\nmodel_providers.x.base_url = "https://two.example"',
            ["two.example"],
        ),
        ('model_providers.x.base_url = "https://two.example"', []),
        ('openai_base_url = "https://[broken"', []),
    ],
)
def test_the_gateway_of_codex_is_that_of_its_settings(home, monkeypatch, settings, hosts):
    monkeypatch.setenv("OPENAI_BASE_URL", "https://unread.example")
    (home / ".codex/config.toml").write_text(settings)
    assert [str(it) for it in codex.PROFILE.login.rules() if "example" in str(it)] == hosts


@pytest.mark.parametrize(("mode", "is_off"), [("", True), ("cached", True), ("live", False)])
def test_a_confined_codex_has_live_web_access_only_by_the_users_choice(home, mode, is_off):
    (home / ".codex/config.toml").write_text(mode and f'web_search = "{mode}"')
    argv = codex.PROFILE.argv(Launch(None, ("mesh",), is_confined=True))
    assert ('web_search="disabled"' in argv) == is_off


@pytest.mark.parametrize(("status", "runs"), [(529, 0), (400, 1)])
async def test_a_run_that_meets_an_outage_is_not_counted(tmp_path, status, runs):
    event = result_event("Sorry", is_error=True, api_error_status=status)
    usage = conclude("claude", event, 1).records[0].arguments
    async with mesh_of(tmp_path / "mesh") as mesh:
        anna, task = mesh.anna, await mesh.anna.new("Pay")
        await anna.do("budget_set", node="/", runs=5)
        await anna.do("claim", node=task)
        given = {name: value for name, value in usage.items() if value is not None}
        await anna.do("usage_record", **given | {"node": task})
        await anna.do("release", node=task)
        (budget,) = await anna.do("budget_show", node="/")
        assert budget["used"]["runs"] == runs
