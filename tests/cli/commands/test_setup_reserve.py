"""`mesh setup` offers a reserve, once, if a subscription pays."""

import io
from types import SimpleNamespace

import pytest

from cli.commands.clone_setup.run import offer_reserve
from mesh.worker.git.clones.repository import Repository
from tests.mesh.worker.git.projects import ENVIRONMENT, sh


@pytest.fixture
def offer(tmp_path, monkeypatch):
    variables = {**ENVIRONMENT, "HOME": str(tmp_path), "CLAUDE_CODE_OAUTH_TOKEN": "dummy"}
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    for name in ("ANTHROPIC_API_KEY", "ANTHROPIC_AUTH_TOKEN", "CLAUDE_CONFIG_DIR"):
        monkeypatch.delenv(name, raising=False)
    sh(tmp_path, "git init -q; git config mesh.agent claude")

    def run(typed=None):
        monkeypatch.setattr("sys.stdin", io.StringIO(typed))
        said = []
        app = SimpleNamespace(note=said.append, warn=said.append)
        offer_reserve(app, Repository.open(tmp_path), may_ask=typed is not None)
        return sh(tmp_path, "git config mesh.reserve || true"), said

    return run


@pytest.mark.parametrize(
    ("typed", "stored"), [("\n", "20"), ("100\nhalf\n35 %\n", "35"), ("no\n", "0")]
)
def test_the_answer_is_stored_and_not_asked_for_again(offer, typed, stored):
    assert offer(typed)[0] == stored
    assert offer("50\n") == (stored, [])


def test_without_a_terminal_the_setting_is_only_named(offer):
    stored, (line,) = offer()
    assert stored == "" and line.endswith("git config mesh.reserve 20")


def test_an_api_key_gets_no_offer(offer, monkeypatch):
    monkeypatch.setenv("ANTHROPIC_API_KEY", "dummy")
    assert offer("\n") == ("", [])
