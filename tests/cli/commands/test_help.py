"""The short and the complete list of commands."""

import re

import pytest

from cli.app import App
from cli.group import CALLED_BY_PROGRAMS, COMMANDS, SUMMARIES, run
from mesh.core.errors import UsageError

SCREEN_LINES = 42


def listed(text: str) -> list[str]:
    return re.findall(r"^  ([a-z][a-z-]*)  +[A-Z]", text, re.MULTILINE)


def test_the_top_level_help_fits_on_a_screen(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    assert run(App(), ["--help"]) == 0
    text = capsys.readouterr().out
    assert len(text.splitlines()) <= SCREEN_LINES
    assert {"init", "create", "work", "why", "pause", "cancel", "budget"} <= set(listed(text))
    assert {"join", "steal", "sim"} <= set(listed(text))
    assert listed(text)[:4] == ["setup", "create", "work", "report"]
    top = text.partition("Options:")[0]
    assert "Python programs" in top and "coding agents" in top
    assert "mesh help --all" in text


def test_help_all_lists_every_command_once(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(App(), ["help", "--all"]) == 0
    assert listed(capsys.readouterr().out) == [
        name for names in COMMANDS.values() for name in names
    ]


def test_help_all_refuses_a_topic() -> None:
    with pytest.raises(UsageError):
        run(App(), ["help", "--all", "create"])


def test_every_command_is_in_one_section() -> None:
    sections = {**COMMANDS, **CALLED_BY_PROGRAMS}
    assert sorted(name for names in sections.values() for name in names) == sorted(SUMMARIES)


@pytest.mark.parametrize("command", ["gate add", "plan show", "escalation set"])
def test_under_is_accepted_where_on_names_a_subtree(
    command: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert run(App(), [*command.split(), "--help"]) == 0
    assert "--on, --under ITEM" in capsys.readouterr().out


def test_an_empty_default_is_not_shown(capsys: pytest.CaptureFixture[str]) -> None:
    assert run(App(), ["recover", "--help"]) == 0
    assert not re.search(r"Default:\s+\.", capsys.readouterr().out)
