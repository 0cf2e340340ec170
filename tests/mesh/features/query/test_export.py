"""Exporting the tree, and escaping titles in each format."""

from __future__ import annotations

import csv
import io
import json
import re
from pathlib import Path
from typing import Any

import pytest

from mesh.core.errors import UsageError
from mesh.features.query import export as export_module
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from tests.mesh.features.single_node import SingleNode, single_node

MARKUP = "<img src=x onerror=alert(1)> [a](javascript:b) *c* & `d`"
FORMULAS = ("=1+1", "+1", "-1", "@SUM(A1)", "\uff1d1+1")


async def export(mesh: SingleNode, **args: Any) -> str:
    return str((await mesh.do("export", **args))["text"])


async def test_title_is_escaped_in_every_format(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        project = await mesh.new("shop", kind="project")
        for title in (MARKUP, *FORMULAS):
            await mesh.new(title, under=project)
        done = await mesh.new("done, with\u0007 a bell", under=project, set=[["labels", "a,b"]])
        await mesh.do("done", node=done)

        lines = [json.loads(line) for line in (await export(mesh)).splitlines()]
        assert {*FORMULAS, MARKUP} < {line["title"] for line in lines}
        view = await mesh.do("show", node=project)
        assert [line for line in lines if line.items() <= view.items()] == [lines[1]]

        rows = list(csv.DictReader(io.StringIO(await export(mesh, format="csv"), newline="")))
        assert [row["id"] for row in rows] == [line["id"] for line in lines]
        titles = {row["title"] for row in rows}
        assert {f"'{formula}" for formula in FORMULAS} | {MARKUP} < titles
        assert not any(cell[:1] in "=+-@" for row in rows for cell in row.values() if cell)
        assert next(row for row in rows if row["id"] == done)["labels"] == "a, b"

        outline = (await export(mesh, format="md", node=project)).splitlines()
        assert outline[0] == "- shop"
        assert outline[1] == (
            r"  - [ ] \<img src=x onerror=alert(1)\> \[a\](javascript:b) \*c\* \& \`d\`"
        )
        assert outline[-1] == "  - [x] done, with\ufffd a bell"


async def test_title_cannot_inject_outline_structure(tmp_path: Path) -> None:
    titles = ("# Plan", "- [x] done", "+ more", "---", "1. first", "2) second", "=1+1", "3 ways")
    async with single_node(tmp_path) as mesh:
        for title in titles:
            await mesh.new(title, kind="folder")
        lines = (await export(mesh, format="md")).splitlines()[1:]
        assert [line.replace("\\", "") for line in lines] == [f"  - {title}" for title in titles]
        assert not [line for line in lines if re.match(r"\s*- (?:[#+-]|\d+[.)])", line)]


async def test_large_export_is_paginated_or_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(export_module, "WORKNODES_MAX", 60)
    async with single_node(tmp_path) as mesh:
        for number in range(70):
            await mesh.new(str(number))
        with pytest.raises(UsageError, match="71 items are too many"):
            await export(mesh)
        parts: list[str] = []

        async def collect(part: dict[str, str]) -> None:
            parts.append(part["text"])

        listening = Context(mesh.context.node, is_running=True, emit=collect, has_listener=True)
        result = await perform(listening, OPERATIONS["export"], {"format": "csv"})
        assert result == {"count": 71, "text": None}
        assert len(parts) == 2 and len("".join(parts).splitlines()) == 72
