"""Decisions, errors and notes: deduplication, search and suggestions."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from mesh.core.errors import UsageError
from tests.mesh.features.single_node import single_node


async def test_a_decision_is_found_and_superseded(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("Storage")
        await mesh.do("claim", node=task)
        old = await mesh.do(
            "decide",
            question="Which store?",
            choice="SQLite",
            why="one file",
            rejected=["Redis: a server"],
            confidence="0.8",
        )
        view = await mesh.do("show", node=old["id"])
        assert view["fields"]["alternatives"] == ["Redis: a server"]
        assert view["fields"]["confidence"] == "0.8"
        assert view["fields"]["related"] == [task]
        assert old["made_by"].startswith("a at ")
        for query in ("stores", "redis", "which file is it", "WHICH"):
            assert [record["id"] for record in await mesh.do("recall", text=query)] == [old["id"]]
        new = await mesh.do("decide", question="Store?", choice="LMDB", supersedes=old["id"])
        assert (await mesh.do("show", node=old["id"]))["status"] == "superseded"
        assert [decision["id"] for decision in await mesh.do("recall", kind="decision")] == [
            new["id"],
            old["id"],
        ]
        with pytest.raises(UsageError, match="empty"):
            await mesh.do("decide", question=" ", choice="x")


async def test_an_error_is_kept_once_with_its_fix(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        text = "error[E0308]: mismatched types\n --> /a/b.rs:{}:1"
        first = await mesh.do("error_add", text=text.format(1))
        assert (first["status"], first["fix"]) == ("open", None)
        again = await mesh.do("error_add", "b", text=text.format(2), fix="parse it")
        assert (again["id"], again["status"], again["fix"]) == (first["id"], "resolved", "parse it")
        repeated = await mesh.do("error_add", "c", text=text.format(3))
        assert repeated["fix"] == "parse it", (
            "a repeated report returns the fix and changes nothing"
        )
        (result,) = await mesh.do("error_find", text=f"x\n{text.format(77)}")
        assert (result["fix"], result["likeness"]) == ("parse it", 1.0)
        assert await mesh.do("error_find", text="error: no such host") == []
        task = await mesh.new("Build")
        await mesh.do("claim", node=task)
        failed = await mesh.do("fail", node=task, reason=text.format(4))
        assert [record["fix"] for record in failed["known"]] == ["parse it"]


async def test_errors_are_found_by_a_pattern(tmp_path: Path) -> None:
    pytest.importorskip("re2")
    async with single_node(tmp_path) as mesh:
        await mesh.do("error_add", text="error[E0308]: mismatched types", fix="parse it")
        await mesh.do("error_add", text="error: " + "a" * 5_000)
        (result,) = await mesh.do("error_find", matching=r"e\[E03\d\d\]|E03\d\d")
        assert result["fix"] == "parse it"
        started = time.process_time()
        assert await mesh.do("error_find", matching="(a|a?)+$b") == []
        assert time.process_time() - started < 2, "the pattern does not backtrack"
        with pytest.raises(UsageError, match="not a valid pattern"):
            await mesh.do("error_find", matching="(")


async def test_a_note_is_forgotten_when_it_is_archived(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        note = await mesh.do("remember", text="The staging host is shut at night\nbig: große")
        assert note["title"] == "The staging host is shut at night"
        assert note["body"].endswith("große")
        for query in ("hosts", "GROSSE"):
            assert await mesh.do("recall", text=query) == [note]
        await mesh.do("archive", node=note["id"])
        assert await mesh.do("recall", text="hosts") == await mesh.do("recall") == []


@pytest.mark.parametrize("text", ['"', "NEAR(", "a AND", "*", "title:x", "' OR 1", "", "漢字", "-"])
async def test_no_query_raises_an_error(tmp_path: Path, text: str) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.do("remember", text="x")
        await mesh.do("recall", text=text)
        await mesh.do("error_find", text=text)
