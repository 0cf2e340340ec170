"""What a new user types by mistake gets the cause and the next step."""

import pytest

from cli.app import App
from cli.group import run
from mesh.core.errors import MeshError, UsageError
from tests.cli.machine import LOOPBACK_ONLY


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["results"], "export --batch"),
        (["map"], "run-a-batch"),
        (["delete", "--batch", "march"], "mesh cancel --batch"),
        (["join", "--ticket-file", "empty"], "the ticket file empty is empty"),
        (["join", "empty"], "mesh join --ticket-file empty"),
    ],
)
def test_a_wrong_command_names_the_right_one(words, said, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("MESH_TICKET", raising=False)
    (tmp_path / "empty").touch()
    with pytest.raises(MeshError) as caught:
        run(App(), ["--home", "home", *words])
    assert caught.value.code == UsageError.code
    assert said in f"{caught.value.message} {caught.value.hint}"


def test_the_help_leads_to_down_and_to_batches(capsys):
    run(App(), ["--help"])
    text = capsys.readouterr().out
    assert "mesh down" in text and "run-a-batch" in text


@pytest.mark.full
def test_a_first_session_is_told_what_has_happened(machine):
    node = machine("laptop")
    assert "mesh rename" in node.run("init", "--name", "acme").stdout
    node.ok("up", *LOOPBACK_ONLY)
    assert "already running" in node.run("up", "--region", "us").stderr
    assert "run-a-batch" in node.run("batch", "a.txt").stderr
    swarm = node.ok("create", "Topics", "--kind", "swarm")["id"]
    reopened = node.run("reopen", swarm)
    assert "✓" not in reopened.stdout and "reopen --batch" in reopened.stderr
    task = node.ok("create", "A topic", "--set", "max_retries=0")["id"]
    refused = node.run("work", "--until-empty", "--", "false", "{}")
    assert refused.returncode == 2 and "MESH_INPUT_FILE" in refused.stderr
    assert "this worker's runs" in node.run("work", "--until-empty", "--", "false").stdout
    node.ok("redrive", task)
    node.run("work", "--until-empty", "--", "printf", r"50%%\nsecond\n")
    assert 'result    includes "second" (full text' in node.run("show", task).stdout
