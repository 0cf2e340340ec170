"""A search misses no text whose trigrams are deferred, and no erased text stays among them."""

from __future__ import annotations

import shutil
import sqlite3
from contextlib import closing
from random import Random

import pytest

from mesh.features.index import service, text
from mesh.node.clock import wall_ms
from mesh.node.repair import repair_home
from mesh.node.restore import restore_home
from mesh.operations.timeslice import TimeSlices
from mesh.storage import Home
from mesh.storage.index_file import NAME, find_damage
from mesh.worknode.text import id_bytes
from tests.mesh.features.index.inspecting import SECRET, contents, titles
from tests.mesh.features.members import mesh_of
from tests.mesh.node.pruned import prune
from tests.released.release import LATEST, ReleasedMachine
from tests.waiting import until

pytestmark = pytest.mark.full
WORDS = ("alpha", "bravo", "charlie", "delta", "echo")
ZEBRAS = {"kept zebra", "edited", "new zebra"}


def busy(member):
    """Return the member's index, which now behaves as if its service never found a calm moment."""
    index = service.index_of(member.node)
    index.is_followed = True
    return index


def deferred(home):
    """Count the deferred texts that are committed."""
    with closing(sqlite3.connect(f"{(home / NAME).as_uri()}?mode=ro", uri=True)) as database:
        return database.execute("SELECT count(*) FROM deferred").fetchone()[0]


async def add_all(index):
    await index.add_trigrams(TimeSlices(index.node), until_s=float("inf"))


async def half_deferred(member, word="walrus"):
    """Index three tasks: one in full, one whose text has lost *word* since, and a new one."""
    index = busy(member)
    await member.new("kept zebra")
    edited = await member.new("edited", description=word)
    assert await titles(member, word) == {"edited"}
    await add_all(index)
    await member.do("update", node=edited, description="zebra")
    await member.new("new zebra")
    assert await titles(member, "zebra") == ZEBRAS
    assert deferred(member.node.home.path) == 2
    return edited


@pytest.mark.parametrize("seed", range(3))
async def test_any_order_of_edits_and_additions_gives_the_same_matches(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(text, "PAGE_ROWS", 2)
    monkeypatch.setattr(service, "DEFERRED_MAX", 4)
    random, words = Random(seed), {}
    async with mesh_of(tmp_path) as mesh:
        anna, index = mesh.anna, busy(mesh.anna)
        for _ in range(40):
            if len(words) < 3 or random.random() < 0.2:
                words[await anna.new("task")] = ""
            task = random.choice(list(words))
            words[task] = random.choice(WORDS)
            await anna.do("update", node=task, description=words[task])
            word = random.choice(WORDS)
            found = [it["id"] for it in await anna.do("search", text=word)]
            assert sorted(found) == sorted(it for it in words if words[it] == word)
            assert deferred(tmp_path / "anna") <= 4
            if random.random() < 0.15:
                await add_all(index)
        await add_all(index)
        # A deletion with another text than was added leaves trigrams behind, or corrupts them.
        for word in WORDS:
            query = "SELECT id FROM trigrams(?) JOIN item ON key = trigrams.rowid"
            expected = sorted((id_bytes(it),) for it in words if words[it] == word)
            assert sorted(index.rows(query, word[:3])) == expected
        assert find_damage(tmp_path / "anna") == ""


async def test_trigrams_that_are_added_during_a_search_hide_and_repeat_no_match(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(text, "PAGE_ROWS", 1)
    async with mesh_of(tmp_path) as mesh:
        await half_deferred(mesh.anna)
        index = busy(mesh.anna)

        class Interrupted(TimeSlices):
            async def next(self):
                await add_all(index)

        monkeypatch.setattr(text, "TimeSlices", Interrupted)
        found = await mesh.anna.do("search", text="zebra")
        assert sorted(it["title"] for it in found) == sorted(ZEBRAS)
        assert not index.has_deferred


async def test_the_service_adds_trigrams_only_once_the_node_is_calm(tmp_path, monkeypatch):
    monkeypatch.setattr(service, "PERIOD_S", 0.02)
    monkeypatch.setattr(service, "CALM_ITEMS", 0)
    monkeypatch.setattr(service, "CALM_S", 1.0)
    async with mesh_of(tmp_path) as mesh:
        index = service.index_of(mesh.anna.node)
        await mesh.anna.new("zebra")
        mesh.nursery.start_soon(service.keep_indexed, mesh.anna.node)
        await until(lambda: index.has_deferred and deferred(tmp_path / "anna"))
        # No further change wakes it.
        await until(lambda: not deferred(tmp_path / "anna"))
        assert await titles(mesh.anna, "zebra") == {"zebra"}


@pytest.mark.parametrize("is_adding", [False, True])
async def test_a_crash_loses_no_match_and_a_node_without_the_service_adds_the_rest(
    tmp_path, is_adding
):
    async with mesh_of(tmp_path) as mesh:
        await half_deferred(mesh.anna)
        if is_adding:
            busy(mesh.anna)._open_tables().add_trigrams(1)
        # The copy is what a kill would leave.
        shutil.copytree(tmp_path / "anna", tmp_path / "killed")
        await mesh.close("anna")
        killed = await mesh.open("killed")
        assert await titles(killed, "zebra") == ZEBRAS
        assert deferred(tmp_path / "killed") == 2
        for title in ("one", "two"):
            await killed.new(title)
            assert await titles(killed, "zebra") == ZEBRAS
        assert deferred(tmp_path / "killed") == 0
        assert await titles(killed, "walrus") == set()
        assert await killed.do("index_check") == {"damage": None}


async def test_the_last_release_misses_no_match_in_the_same_home(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        await half_deferred(mesh.anna)
        await mesh.close("anna")
        old = ReleasedMachine(tmp_path / "anna", LATEST)
        assert {it["title"] for it in old.ok("search", "zebra")} == ZEBRAS
        old.ok("create", "old zebra")
        assert len(old.ok("search", "zebra")) == 4
        assert await titles(await mesh.open("anna"), "zebra") == {*ZEBRAS, "old zebra"}


async def test_a_restored_backup_misses_no_match(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        await half_deferred(mesh.anna)
        await mesh.anna.do("backup", file=str(tmp_path / "backup"))
        await mesh.close("anna")
        home = restore_home(tmp_path / "backup", tmp_path / "restored", wall_ms()).home
        repair_home(Home.open(home), alone=True)
        restored = await mesh.open("restored")
        busy(restored)
        assert await titles(restored, "zebra") == ZEBRAS


async def test_a_redaction_reaches_deferred_texts_and_those_that_they_replace(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        edited = await half_deferred(anna, SECRET)
        await anna.new("leak", description=SECRET)
        assert await titles(anna, SECRET) == {"leak"}
        assert busy(anna).rows("SELECT 1 FROM deferred WHERE instr(old, ?)", SECRET)
        await anna.do("redact", node=edited, secret=SECRET)
        assert SECRET.encode() not in contents(tmp_path / "anna")
        assert await titles(anna, SECRET) == set()
        assert await titles(anna, "zebra") == ZEBRAS
        await add_all(busy(anna))
        assert SECRET.encode() not in contents(tmp_path / "anna")


async def test_a_pruning_removes_deferred_texts_and_loses_no_other_match(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        edited = await half_deferred(anna, SECRET)
        await anna.do("archive", node=edited)
        assert await titles(anna, "new") == {"new zebra"}
        assert SECRET.encode() in contents(tmp_path / "anna")
        await prune(anna.node, [id_bytes(edited)])
        assert await titles(anna, "zebra") == ZEBRAS - {"edited"}
        assert busy(anna).has_deferred
        files = [path for path in (tmp_path / "anna").rglob("*") if path.is_file()]
        assert [path.name for path in files if SECRET.encode() in path.read_bytes()] == []
