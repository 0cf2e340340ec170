"""`mesh prune` as a command, and from Python."""

from __future__ import annotations

import io
import sys

import pytest

import mesh
from cli import group
from cli.app import App
from mesh.core.errors import Denied, LocalError

pytestmark = pytest.mark.full

EVERYTHING = ("prune", "--older-than", "0s")


class Terminal(io.StringIO):
    def isatty(self):
        return True


def test_a_person_is_offered_a_backup_and_asked(founded, tmp_path, monkeypatch, capsys):
    task = founded.ok("create", "old")["id"]
    founded.ok("close", task)
    founded.fails(2, *EVERYTHING)
    founded.fails(6, *EVERYTHING, "--yes", MESH_TASK_ID=task)
    founded.fails(6, *EVERYTHING, "--yes", MESH_SESSION="ana", CLAUDE_CODE_SESSION_ID="1")
    monkeypatch.setenv("HOME", str(tmp_path))

    def answer(lines):
        monkeypatch.setattr(sys, "stdin", Terminal(lines))
        return group.run(App(), ["--home", str(founded.home), "--session", "@ana", *EVERYTHING])

    with pytest.raises(LocalError):
        answer("n\n\n")
    assert "no backup was made" in capsys.readouterr().err
    assert founded.ok("show", task) and not list(tmp_path.glob("*.backup"))
    assert answer("\ny\n") == 0
    assert len(list(tmp_path.glob("*.backup"))) == 1
    founded.fails(3, "show", task)


def test_a_program_prunes_through_a_running_node(running, monkeypatch):
    running.ok("close", running.ok("create", "old")["id"])
    with mesh.connect(home=running.home) as m:
        assert not m.ask("prune", older_than="0s")["done"]
        assert m.ask("prune", older_than="0s", daily=True, yes=True)["kinds"] == {"task": 1}
        monkeypatch.setenv("MESH_TASK_ID", "a")
        with pytest.raises(Denied):
            m.ask("prune", off=True)
    monkeypatch.delenv("MESH_TASK_ID")
    assert "daily" in running.run("status").stdout
    assert running.ok("prune", "--off") == {"daily_s": None}


def test_an_erasure_can_wait_for_the_next_pruning(founded):
    first, last = (founded.ok("create", title)["id"] for title in ("first", "last"))
    for item in first, last:
        founded.ok("archive", item)
    founded.fails(2, "prune", first, "--later")
    assert "1 subtree in all" in founded.run("prune", first, "--later", "--yes").stdout
    assert "the next removes 1 archived subtree" in founded.run("status").stdout
    assert "including 1 subtree" in founded.run("prune", last, "--yes").stdout
    founded.fails(3, "show", first)
