"""A user who returns after a week and remembers titles but not ids."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from cli import overview
from cli.app import App
from cli.client import invoke
from cli.main import main
from mesh.operations.specs import OPERATIONS
from tests.mesh.node.nodes import founded


def test_title_is_accepted_at_a_terminal(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    app = App()
    app.set_home(founded(tmp_path / "a"))
    house = app.call("create", {"title": "House", "kind": "folder"})["id"]
    for title in ("Build it", "Paint it"):
        app.call("create", {"title": title, "under": house})
    monkeypatch.setenv("MESH_SESSION", "ana")

    def claim(title: str, code: int) -> str:
        with pytest.raises(SystemExit, match=str(code)):
            main(["--home", str(app.home.path), "claim", title])
        output = capsys.readouterr()
        return output.out + output.err

    assert "use its id" in claim("build it", 3), "a program's next title may mean two"
    monkeypatch.setattr(sys.stdin, "isatty", lambda: True, raising=False)
    assert "Build it" in claim("build it", 0)
    assert "did you mean" in claim("paint", 3)
    arguments = {"title": "House", "under": "house", "after": ["Paint it", "build it"]}
    invoke.execute(app, OPERATIONS["create"], arguments)
    (created,) = app.call("search", {"text": "House", "kind": "task"})
    assert created["path"].endswith("/House/House") and len(created["fields"]["depends_on"]) == 2


def test_returning_user_sees_their_current_work(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    app = App()
    app.set_home(founded(tmp_path / "a"))
    app.session = "ana"
    for title in ("Build it", "Paint it"):
        app.call("create", {"title": title})
    app.call("claim", {"node": "Build it"})
    assert overview.show(app) == 0
    claimed, _, free = capsys.readouterr().out.partition("ready, most urgent first")
    assert claimed.startswith("ana at ") and "Build it  for " in claimed
    assert "Paint it" in free and "Build it" not in free
