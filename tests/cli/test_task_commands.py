"""Input and output of the commands that a user runs while working on a task."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from cli.client.session import _shell_mode
from mesh.core.errors import NotFound
from mesh.worker.programs import find_program
from tests.cli.machine import Machine

pytestmark = pytest.mark.quick


def test_words_after_a_task_are_not_a_second_task(founded: Machine) -> None:
    task = founded.ok("create", "Fix the login")["short"]
    founded.ok("claim", task)
    error = founded.fails(3, "done", task, "it was the cookie")
    assert "--result" in error["hint"] and "nothing was done" in error["hint"]
    assert founded.ok("show", task)["status"] == "claimed"


def test_progress_accepts_a_percent_sign(founded: Machine) -> None:
    task = founded.ok("create", "Fix the login")["short"]
    founded.ok("claim", task)
    founded.ok("progress", task, "40%")
    assert founded.ok("show", task)["fields"]["progress"] == 40
    assert "0<=x<=100" in founded.run("progress", task, "140%").stderr


def test_long_result_is_summarized_and_its_location_shown(founded: Machine) -> None:
    task = founded.ok("create", "Write it")["short"]
    founded.ok("claim", task)
    text = "10% reading\n90 % nearly\nThe second draft\n" + "word " * 5_000
    founded.ok("done", task, "--file", "-", stdin=text)
    document = founded.ok("show", task)["result"]["document"]
    assert founded.ok("show", document)["title"] == "The second draft"
    assert f"(full text: mesh show {document[:8]})" in founded.run("show", task).stdout


def test_field_name_from_another_tool_gets_a_warning(founded: Machine) -> None:
    created = founded.run("create", "Fix it", "--set", "due_by=2030-01-02", "--json")
    envelope = json.loads(created.stdout)
    assert envelope["data"]["fields"]["due_by"] == "2030-01-02"
    (warning,) = envelope["warnings"]
    assert "did you mean due?" in warning
    assert f"mesh: warning: {warning}" in created.stderr


def test_dependencies_of_a_project_are_changed(founded: Machine) -> None:
    task = founded.ok("create", "Design")["id"]
    project = founded.ok("create", "Shop", "--kind", "project", "--after", task)["id"]
    for verb in ("waive", "remove"):
        run = founded.run("dep", verb, project, task)
        assert run.returncode == 0 and "Shop" in run.stdout, run


def test_program_that_cannot_run_is_reported_with_the_cause(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    script = tmp_path / "check.sh"
    script.write_text("#!/bin/sh\n")
    with pytest.raises(NotFound, match="is not executable"):
        find_program("./check.sh")
    script.chmod(0o755)
    assert find_program("./check.sh") == "./check.sh"
    with pytest.raises(NotFound) as caught:
        find_program("check.sh")
    assert "./check.sh" in (caught.value.hint or "")


@pytest.mark.parametrize(
    ("words", "what"),
    [
        (("-c", "mesh claim"), "line"),
        (("-lc", "mesh claim"), "line"),
        (("-e", "-o", "pipefail", "-c", "mesh claim"), "line"),
        (("--rcfile", "x", "-c", "mesh claim"), "line"),
        (("--norc", "-euo", "pipefail", "-c", "mesh claim"), "line"),
        (("script.sh", "-c"), "script"),
        (("-e", "script.sh"), "script"),
        (("--login",), "interactive"),
        ((), "interactive"),
        (("-i", "--init-file", "x"), "interactive"),
        (("-s", "--", "x"), "script"),
    ],
)
def test_one_shot_shell_is_not_a_session(words: tuple[str, ...], what: str) -> None:
    assert _shell_mode(words) == what


def test_a_message_to_an_unclaimed_task_names_no_holder(founded) -> None:
    task = founded.ok("create", "Prices")["id"]
    assert "sent to the task Prices\n" in founded.run("tell", task, "Use cents").stdout
    assert founded.ok("tell", task, "Round down")["to"] == ["the holder of Prices"]
