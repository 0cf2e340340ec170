"""First guesses at the command line."""

import pytest

from cli.group import COMMANDS
from cli.parsing.suggestions import no_command
from tests.cli.machine import Machine

pytestmark = pytest.mark.integration


def test_commands_of_other_trackers(running):
    def text(*words, **options):
        run = running.run(*words, **options)
        assert run.returncode == 0, run
        return run.stdout

    bug = running.ok("create", "Login fails", "-t", "bug", "-p", "1", "-l", "web", "-d", "Steps")
    text("batch", "--file", "-", "--parent", bug["id"], stdin='["Reproduce", "Fix"]')
    assert "Reproduce: is ready" in text("why", bug["short"])
    text("edit", bug["id"], "--title", "Login crashes", "--add-label", "urgent")
    assert "Login crashes" in text("list", "--brief", "--type", "bug")
    task = running.ok("ready", "--brief")["items"][0]["short"]
    for words in ("close", "reopen", "defer --until friday", "cancel", "delete", "unarchive"):
        assert text(*words.split(), task).startswith("✓")
    assert "set to cancelled" in text("log", "--since", "1h")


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
