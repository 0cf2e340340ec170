"""Reimport of a list that has been renamed."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from cli.main import main
from tests.mesh.node.nodes import founded

LINES = "title,status\nDraw it,open\nBuild it,open\nPaint it,open\n"


def test_renamed_list_is_recognized_by_its_content(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    home = founded(tmp_path / "a")

    def run_import(path: Path, *more: str) -> Any:
        with pytest.raises(SystemExit, match="0"):
            main(["--home", str(home), "--json", "import", str(path), *more])
        done = json.loads(capsys.readouterr().out)["data"]
        return done["created"], done["unchanged"]

    first = tmp_path / "house.csv"
    first.write_text(LINES)
    assert run_import(first) == (3, 0)
    copy = tmp_path / "garden.csv"
    copy.write_text(f"{LINES}Sell it,open\n")
    assert run_import(copy, "--dry-run") == (4, 0), "a list like it, beside it"
    first.unlink()
    assert run_import(copy) == (1, 3)
    other = tmp_path / "other.csv"
    other.write_text("title\nDraw it\nSing\nDance\n")
    assert run_import(other, "--dry-run") == (3, 0)
