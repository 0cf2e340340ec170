"""The index file is caught up, rebuilt or replaced as needed, and keeps no redacted secret."""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
import trio

from capability.ids import WorknodeId
from mesh.core.progress import report_progress_to
from mesh.features.index import indexer, service, waiting
from mesh.storage.index_file import NAME
from tests.mesh.features.index.inspecting import SECRET, contents, titles
from tests.mesh.features.members import Member, mesh_of
from tests.waiting import until

pytestmark = pytest.mark.full


async def test_a_query_waits_for_a_long_rebuild_and_says_what_is_left(tmp_path, monkeypatch):
    monkeypatch.setattr(waiting, "PROGRESS_S", 0)
    async with mesh_of(tmp_path) as mesh:
        wanted = {f"task {number}" for number in range(30)}
        for title in wanted:
            await mesh.anna.new(title)
        told = []
        with report_progress_to(told.append):
            assert await titles(mesh.anna, "task") == wanted
        left = [int(text.split(": ")[1].removesuffix(" items left")) for text in told]
        assert max(left) >= 30 and left[-1] < left[-2]


async def test_start_indexes_only_what_has_changed(tmp_path: Path, reads: list[WorknodeId]) -> None:
    async with mesh_of(tmp_path) as mesh:
        tasks = [await mesh.anna.new(f"task {number}") for number in range(10)]
        assert len(await titles(mesh.anna, "task")) == 10
        modes = {path.stat().st_mode & 0o777 for path in (tmp_path / "anna").glob("*.db*")}
        assert modes == {0o600}
        await mesh.anna.do("update", node=tasks[0], set=[["title", "renamed"]])
        await mesh.anna.node.seal()
        # The copy is what a kill would leave.
        shutil.copytree(tmp_path / "anna", tmp_path / "killed")
        await mesh.close("anna")
        for name in ("killed", "anna"):
            reads.clear()
            assert await titles(await mesh.open(name), "renamed") == {"renamed"}
            assert 1 <= len(reads) <= 2
            await mesh.close(name)


def _with_sql(statement: str) -> Callable[[Path], object]:
    def change(path: Path) -> None:
        with closing(sqlite3.connect(path, isolation_level=None)) as database:
            database.execute(statement)

    return change


def _overwrite_pages(path: Path) -> None:
    data = path.read_bytes()
    path.write_bytes(data[:8192] + b"\xff" * (len(data) - 8192))


def _replace_with_folder(path: Path) -> None:
    path.unlink()
    path.mkdir()


@pytest.mark.parametrize(
    "damage",
    [
        Path.unlink,
        lambda path: path.write_bytes(b"no database" * 1000),
        _overwrite_pages,
        _replace_with_folder,
        _with_sql("PRAGMA user_version = 1"),
        _with_sql("DROP TABLE text"),
        _with_sql("UPDATE item SET facts = x'c1'"),
        _with_sql("UPDATE checkpoint SET data = x'01'"),
    ],
)
async def test_unusable_index_is_rebuilt(tmp_path: Path, damage: Callable[[Path], object]) -> None:
    async with mesh_of(tmp_path) as mesh:
        await mesh.anna.new("pay")
        await titles(mesh.anna, "pay")
        await mesh.close("anna")
        damage(tmp_path / "anna" / NAME)
        anna = await mesh.open("anna")
        assert await titles(anna, "pay") == {"pay"}
        assert (await anna.do("report"))["tasks"] == 1


async def test_index_of_another_log_is_rebuilt(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        await mesh.close("anna")
        shutil.copytree(tmp_path / "anna", tmp_path / "restored")
        for name, count in (("anna", 1), ("restored", 2)):
            member = await mesh.open(name)
            for number in range(count):
                await member.new(f"task {number} of {name}")
            await titles(member, "task")
            await mesh.close(name)
        shutil.copy(tmp_path / "anna" / NAME, tmp_path / "restored" / NAME)
        result = await titles(await mesh.open("restored"), "task")
        assert result == {"task 0 of restored", "task 1 of restored"}


async def test_interrupted_rebuild_continues(
    tmp_path: Path, reads: list[WorknodeId], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(indexer, "SHORT_QUEUE", 0)
    async with mesh_of(tmp_path) as mesh:
        for number in range(5):
            await mesh.anna.new(f"task {number}")
        # A listing does not wait for a long queue.
        assert len(await mesh.anna.titles()) == 5 and not reads
        await mesh.close("anna")
        assert len(await titles(await mesh.open("anna"), "task")) == 5
        assert len(reads) == len(set(reads))


async def test_redacted_secret_leaves_every_index(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(service, "PERIOD_S", 0.05)
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        mesh.nursery.start_soon(service.keep_indexed, ben.node)
        task = await anna.new("deploy")
        await anna.do("update", node=task, add=[["comments", f"use {SECRET}"], ["labels", SECRET]])
        await anna.do("remember", text=f"the key is {SECRET}")
        await mesh.agree(anna, ben)
        for name, member in (("anna", anna), ("ben", ben)):
            assert len(await titles(member, SECRET)) == 2
            assert SECRET.encode() in contents(tmp_path / name)
        await anna.do("redact", node=task, secret=SECRET)
        assert SECRET.encode() not in contents(tmp_path / "anna")
        await until(lambda: SECRET.encode() not in contents(tmp_path / "ben"))
        for name, member in (("anna", anna), ("ben", ben)):
            assert await titles(member, SECRET[:6]) == set()
            assert await member.do("recall", text=SECRET) == []
            assert await titles(member, "deploy") == {"deploy"}
            assert SECRET.encode() not in contents(tmp_path / name)


async def test_queries_and_writes_run_concurrently(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("mesh.operations.timeslice.SLICE_S", 0)

    async def write_and_read(member: Member, name: str) -> None:
        for number in range(1, 9):
            await member.new(f"{name} {number}")
            assert len(await titles(member, name)) == number
            assert (await member.do("report"))["tasks"] >= number

    async with mesh_of(tmp_path) as mesh, trio.open_nursery() as nursery:
        for name in ("red", "green", "blue"):
            nursery.start_soon(write_and_read, mesh.anna, name)


async def test_the_check_finds_damage_that_only_loses_matches(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        await mesh.anna.do("remember", text="zebra")
        assert await titles(mesh.anna, "zebra") == {"zebra"}
        assert await mesh.anna.do("index_check") == {"damage": None}
        await mesh.close("anna")
        with closing(sqlite3.connect(tmp_path / "anna" / NAME)) as database, database:
            database.execute("UPDATE words_data SET block = zeroblob(length(block)) WHERE id > 10")
        anna = await mesh.open("anna")
        assert (await anna.do("index_check"))["damage"]
        assert await titles(anna, "zebra") == {"zebra"}
        assert len(await anna.do("recall", text="zebra")) == 1
        assert await anna.do("index_check") == {"damage": None}
        assert not list((tmp_path / "anna").glob("*check*"))
