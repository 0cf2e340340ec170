"""Lending a stored login. tests/agents/test_logins.py does it with the real programs."""

from __future__ import annotations

import json
import os
from concurrent.futures import ThreadPoolExecutor
from random import Random

import pytest

from mesh.worker.agents.driver import PROFILES
from mesh.worker.sandbox import lender as lending
from mesh.worker.sandbox.lender import Lender
from tests.mesh.worker.sandbox.logins import STORE, program, stored, write
from tests.waiting import wait_until


def lender(**options):
    login = PROFILES["claude"].login
    return Lender(login, login.credentials, **{"has_keychain": False, **options})


@pytest.fixture
def home(tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("PATH", f"{tmp_path / 'bin'}:/usr/bin:/bin")
    for name in ("CLAUDE_CONFIG_DIR", "CODEX_HOME"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setattr(lending, "_POLL_S", 0.01)
    return tmp_path


def test_eight_jobs_of_two_workers_cause_one_renewal_and_get_no_refresh_token(home):
    write(home / STORE, stored("old", -1))
    program(
        home, "claude", f"echo >> ~/renewals; echo '{stored('new')}' > ~/new; mv ~/new ~/{STORE}"
    )
    workers = [lender(), lender()]

    def job(number):
        with workers[number % 2].lending(home / str(number)):
            return (home / str(number) / STORE).read_text()

    with ThreadPoolExecutor(8) as pool:
        (copy,) = set(pool.map(job, range(8)))
    assert '"new"' in copy and "secret" not in copy
    assert (home / "renewals").read_text() == "\n"


def test_a_failed_renewal_is_not_repeated_at_once_and_loses_nothing(home):
    write(home / STORE, before := stored("old", -1))
    program(home, "claude", "echo >> ~/renewals; exit 1")
    worker = lender()
    for name in "ab":
        with worker.lending(home / name):
            (home / name / STORE).write_text("{}")
    assert (home / "renewals").read_text() == "\n"
    assert (home / STORE).read_text() == before


@pytest.mark.parametrize("version", ["2.1.286", "2.1.99", "unknown"])
def test_a_version_that_may_lose_the_login_renews_nothing(home, version):
    write(home / STORE, before := stored("old", -1))
    program(home, "claude", f"rm ~/{STORE}", version)
    with lender().lending(home / "cell"):
        assert (home / STORE).read_text() == before
    assert version in lender().lack()


def test_the_copy_follows_the_users_login_but_no_link(home, monkeypatch):
    monkeypatch.setattr(lending, "_ANSWER_S_MAX", 0)
    write(home / STORE, stored("old"))
    worker, cell = lender(), home / "cell"
    with worker.lending(cell) as first:
        assert not worker.has_replaced(first)
        (cell / ".claude").rename(cell / "moved")
        (cell / ".claude").symlink_to(home / ".claude")
        write(home / STORE, after := stored("new"))
        wait_until(lambda: "new" in (cell / "moved/.credentials.json").read_text(), within_s=20)
        assert worker.has_replaced(first)
    assert (home / STORE).read_text() == after


def test_a_macs_login_comes_from_the_keychain(home):
    program(
        home, "security", f"""[ "$3" = 'Claude Code-credentials' ] && echo '{stored("kept")}'"""
    )
    with lender(has_keychain=True).lending(home / "cell") as first:
        assert first["claudeAiOauth"]["accessToken"] == "kept"
    assert os.stat(home / "cell" / STORE).st_mode & 0o077 == 0  # noqa: PTH116


@pytest.mark.parametrize("agent", ["claude", "codex", "opencode"])
def test_no_stored_document_breaks_it_or_passes_a_refresh_token(agent):
    random, credentials = Random(agent), PROFILES[agent].login.credentials
    place, key = {
        "claude": ("claudeAiOauth", "refreshToken"),
        "codex": ("tokens", "refresh_token"),
        "opencode": ("openai", "refresh"),
    }[agent]
    junk = [None, 1, -1.5, 10**400, float("nan"), "", "a.b.c", "é.é", "a.W10.c", [], {}]
    for _ in range(300):
        tokens = {name: random.choice(junk) for name in ("expiresAt", "access_token")}
        document = {place: random.choice([{**tokens, key: "secret"}, random.choice(junk)])}
        assert "secret" not in json.dumps(credentials.lent(document))
        if credentials.renewal:
            assert isinstance(credentials.renewal.expiry_s(document), int | float | None)


@pytest.mark.parametrize(
    ("agent", "file", "text", "given", "remedy"),
    [
        ("claude", "unused", "", "CLAUDE_CODE_USE_BEDROCK", "AWS_BEARER_TOKEN_BEDROCK"),
        ("claude", "unused", "", "CLAUDE_CODE_USE_VERTEX", "GOOGLE_APPLICATION_CREDENTIALS"),
        ("codex", "config.toml", 'cli_auth_credentials_store = "keyring"', "", "CODEX_API_KEY"),
        ("codex", "config.toml", 'model_provider="a"\nmodel_providers.a.env_key="A"', "", "A"),
        ("gemini", "settings.json", '{"selectedType": "gemini-api-key"}', "", "GEMINI_API_KEY"),
    ],
)
def test_a_login_that_cannot_be_passed_names_its_remedy(home, *, agent, file, text, given, remedy):
    login = PROFILES[agent].login
    assert login.lack(login, {}) is None
    write(home / f".{agent}" / file, text)
    assert remedy in login.lack(login, {given: "1"})
    assert login.lack(login, {given: "1", remedy: "set"}) is None
