"""Commands and options that users of other trackers try first."""

import pytest

from cli.group import COMMANDS
from cli.parsing.suggestions import no_command
from mesh.worker.git.clones.process import Git
from tests.cli.machine import Machine

pytestmark = pytest.mark.integration


@pytest.mark.full
def test_commands_of_other_trackers(running):
    def text(*arguments, **options):
        run = running.run(*arguments, **options)
        assert run.returncode == 0, run
        return run.stdout

    bug = running.ok("create", "Login fails", "-t", "bug", "-p", "1", "-l", "web", "-d", "Steps")
    text("batch", "--file", "-", "--parent", bug["id"], stdin='["Reproduce", "Fix"]')
    assert "Reproduce: is ready" in text("why", bug["short"])
    swarm = running.ok("create", "Night", "--kind", "swarm")["short"]
    assert f"mesh report {swarm}" in text("why", swarm)
    text("edit", bug["id"], "--title", "Login crashes", "--add-label", "urgent")
    assert "Login crashes" in text("list", "--brief", "--type", "bug")
    task = running.ok("ready", "--brief")["items"][0]["short"]
    for arguments in ("close", "reopen", "defer --until friday", "cancel", "delete", "unarchive"):
        assert text(*arguments.split(), task).startswith("✓")
    assert "set to cancelled" in text("log", "--since", "1h")
    assert "Login crashes" in text("search", "login", "crashes", "--brief")
    assert task not in text("list", "--stage", "open", "--brief")
    assert bug["short"] in text("list", "--stage", "open", "--brief")
    text("reopen", task)
    text("defer", task, "--until", "in 3 days")
    text("reopen", task)
    assert task in text("ready", "--brief")
    text("update", task, "--due", "in 3 days", "--session", "ada")
    assert task in text("list", "--due-before", "in 4 days")
    assert task not in text("list", "--due", "tomorrow")
    assert running.ok("log", task)[0]["by"].startswith("ada at ")
    assert "due" not in running.ok("update", task, "--due", "none")["fields"]
    assert "nothing to update" in running.run("update", task, "-a", "").stderr


def test_continue_names_the_files_of_today(running, tmp_path):
    git = Git(tmp_path / "code")
    git.folder.mkdir()
    git("init")
    for name in ("committed.py", "open.py"):
        (git.folder / name).touch()
    git("add", "committed.py")
    git("-c", "user.name=Test", "-c", "user.email=test@example.com", "commit", "-m", "Add")
    task = running.ok("create", "Login")["short"]
    assert running.ok("continue", cwd=tmp_path)["files"] == {"open": [], "today": []}
    briefing = running.ok("continue", cwd=git.folder)
    assert briefing["files"] == {"open": ["open.py"], "today": ["committed.py"]}
    assert briefing["summary"] == f"Next: {task}. No blockers."
    assert "Uncommitted files: open.py" in running.run("continue", cwd=git.folder).stdout


@pytest.mark.parametrize("typo", ["revok", "reopn", "delte", "leav", "cancle", "forgt", "dwon"])
def test_typo_never_suggests_a_destructive_command(typo):
    known = [name for section in COMMANDS.values() for name in section]
    hint = no_command(typo, known).hint
    assert not any(
        word in hint for word in ("revoke", "delete", "leave", "cancel", "forget", "down")
    )


def test_init_accepts_an_empty_folder_but_not_an_open_one_with_files(tmp_path):
    for name in ("empty", "used"):
        (tmp_path / name).mkdir(mode=0o755)
    (tmp_path / "used" / "notes").touch()
    Machine(tmp_path / "empty").ok("init")
    assert (tmp_path / "empty").stat().st_mode & 0o777 == 0o700
    assert Machine(tmp_path / "used").run("init").returncode != 0
    assert (tmp_path / "used").stat().st_mode & 0o777 == 0o755
