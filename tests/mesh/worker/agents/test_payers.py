"""Which login or key pays."""

from __future__ import annotations

import json
import os
from random import Random

import pytest

from mesh.worker.agents.driver import AGENTS, PROFILES
from mesh.worker.agents.payers import declined, who_pays
from mesh.worker.git.clones.project_values import STATE_FILE
from tests.mesh.features.members import mesh_of
from tests.mesh.worker.agents.conversing import conclude, result_event
from tests.mesh.worker.git.projects import sh
from tests.mesh.worker.sandbox.logins import STORE, stored, write

KEY = "made-up-key-of-an-application"


@pytest.fixture
def home(tmp_path, monkeypatch):
    for name in os.environ.keys() - {"PATH", "PYTEST_CURRENT_TEST"}:
        monkeypatch.delenv(name)
    monkeypatch.setenv("HOME", str(tmp_path))
    return tmp_path


@pytest.mark.parametrize("lacking", [None, STORE, ".claude.json", f".git/{STATE_FILE}"])
def test_a_declined_key_is_unset_in_a_set_up_clone_with_a_login(home, monkeypatch, lacking):
    monkeypatch.setenv("ANTHROPIC_API_KEY", KEY)
    sh(home, "git init -q")
    answers = json.dumps({"customApiKeyResponses": {"rejected": [KEY[-20:]]}})
    files = {STORE: stored("a"), ".claude.json": f"\ufeff{answers}", f".git/{STATE_FILE}": "{}"}
    for name in files.keys() - {lacking}:
        write(home / name, files[name])
    assert declined(AGENTS["claude"], home) == ({} if lacking else {"ANTHROPIC_API_KEY": None})
    assert declined(AGENTS["opencode"], home) == {}
    said = " ".join(who_pays(AGENTS["claude"], home))
    assert ("uses the API key" in said, "setup-token" in said) == (bool(lacking), not lacking)
    assert KEY not in said


def test_codex_prefers_its_own_variable_to_a_login_and_ignores_the_general_one(home, monkeypatch):
    write(home / ".codex/auth.json", '{"tokens": {"access_token": "a"}}')
    for name, payer in (("OPENAI_API_KEY", "ChatGPT"), ("CODEX_API_KEY", "CODEX_API_KEY")):
        monkeypatch.setenv(name, KEY)
        assert payer in who_pays(AGENTS["codex"], home)[0]


def test_no_settings_break_it(home, monkeypatch):
    monkeypatch.setenv("ANTHROPIC_API_KEY", KEY)
    random = Random(1)
    keys = ("env", "claudeAiOauth", "oauthAccount", "customApiKeyResponses", "rejected", "tokens")
    names = (STORE, ".claude.json", ".claude/settings.json", ".codex/auth.json")

    def junk(depth):
        if depth and random.random() < 0.7:
            return {key: junk(depth - 1) for key in keys}
        return random.choice((None, 1, "a", [], [{}]))

    for _ in range(40):
        for name in (*names, PROFILES["opencode"].login.credentials.name):
            write(home / name, json.dumps(junk(2)))
        tail = random.choice(("=1", ".a=1", ".a.env_key=[]", ".a={}", "["))
        write(home / ".codex/config.toml", f'model_provider="a"\nmodel_providers{tail}')
        assert all(who_pays(profile, home) for profile in PROFILES.values())


@pytest.mark.parametrize("is_overage", [False, True])
@pytest.mark.parametrize("ending", ["done", "fail"])
async def test_paid_overage_is_in_the_report(tmp_path, is_overage, ending):
    limit = {"status": "allowed", "overageStatus": "rejected", "isUsingOverage": is_overage}
    event = json.dumps({"type": "rate_limit_event", "rate_limit_info": limit})
    usage = conclude("claude", f"{event}\n{result_event('DONE: Yes.')}").records[0].arguments
    async with mesh_of(tmp_path) as mesh:
        anna, task = mesh.anna, await mesh.anna.new("Pay", set=[["max_retries", 0]])
        await anna.do("claim", node=task)
        given = {name: value for name, value in usage.items() if value is not None}
        await anna.do("usage_record", **given | {"node": task})
        await anna.do(ending, node=task)
        assert ('"code": "overage"' in json.dumps(await anna.do("report"))) == is_overage
