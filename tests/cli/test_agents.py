"""The commands that give coding agents context and store their notes."""

from __future__ import annotations

from pathlib import Path

from tests.cli.machine import Machine


def test_prime_is_silent_outside_a_mesh(tmp_path: Path) -> None:
    nowhere = Machine(tmp_path / "nowhere")
    for word in ("prime", "continue"):
        run = nowhere.run(word)
        assert (run.returncode, run.stdout, run.stderr) == (0, "", "")
    assert nowhere.ok("prime") is None


def test_agent_gets_context_and_stores_what_it_learns(running: Machine, tmp_path: Path) -> None:
    running.ok("create", "Fix the login")
    task = running.ok("ready", "--claim")
    text = running.run("prime").stdout
    assert f'Claimed by you:\n- {task["short"]} "Fix the login"' in text
    assert running.run("continue").stdout.endswith(text)
    assert "✓ decided" in running.run("decide", "Which?", "--choice", "this").stdout
    assert "this" in running.run("recall", "which").stdout
    log = tmp_path / "log"
    log.write_text("make\n/a/b.c:7: undefined reference to parse_header\n")
    running.ok("error", "add", "--file", str(log), "--fix", "add one")
    assert (
        "solved by add one"
        in running.run("error", "find", "c.c:9: undefined reference to parse_header").stdout
    )
    assert (
        "solved before: add one"
        in running.run("error", "add", "/x.c:1: undefined reference to parse_header").stdout
    )
    assert running.fails(2, "error", "find")["message"] == "the error message is missing"


def test_work_location_is_stored_with_the_task(founded: Machine, tmp_path: Path) -> None:
    (tmp_path / "repository" / ".git").mkdir(parents=True)
    (tmp_path / "repository" / ".git" / "HEAD").write_text("ref: refs/heads/fix/login\n")
    founded.ok("create", "x")
    task = founded.ok("ready", "--claim", cwd=tmp_path / "repository")
    assert task["fields"]["branch"] == "fix/login"
