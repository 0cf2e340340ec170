"""A search scans the stored texts. It misses no match, and no erased text stays among them."""

from __future__ import annotations

import shutil

import pytest

from mesh.api import settings
from mesh.features.index import subtrees
from mesh.worknode.syntax.text import id_bytes
from tests.mesh.features.index.inspecting import SECRET, contents, titles
from tests.mesh.features.members import mesh_of
from tests.mesh.node.pruned import prune
from tests.released.release import LATEST, ReleasedMachine

ZEBRAS = {"kept zebra", "edited", "new zebra"}


async def zebras(member, word="walrus"):
    """Index three tasks, of which one has had *word* in its text, and has lost it since."""
    await member.new("kept zebra")
    edited = await member.new("edited", description=word)
    assert await titles(member, word) == {"edited"}
    await member.do("update", node=edited, description="zebra")
    await member.new("new zebra")
    assert await titles(member, "zebra") == ZEBRAS
    return edited


async def test_the_characters_of_patterns_match_only_themselves(tmp_path, monkeypatch):
    monkeypatch.setattr(subtrees, "PAGE_ROWS", 2)
    texts = ("q*z", "q?z", "q[a]z", "q[z", "q]z", "q[^a]z", "q\\z", "qaz", "q" + "[" * 999 + "z")
    async with mesh_of(tmp_path) as mesh:
        for number, text in enumerate(texts):
            await mesh.anna.new(str(number), description=text)
        for number, text in enumerate(texts):
            assert await titles(mesh.anna, text) == {str(number)}


async def test_a_crash_loses_no_match(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        await zebras(mesh.anna)
        await mesh.anna.new("last zebra")
        # The copy is what a kill would leave.
        shutil.copytree(tmp_path / "anna", tmp_path / "killed")
        await mesh.close("anna")
        killed = await mesh.open("killed")
        assert await titles(killed, "zebra") == {*ZEBRAS, "last zebra"}
        assert await titles(killed, "walrus") == set()


@pytest.mark.full
async def test_the_last_release_and_this_one_take_turns_on_a_home(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        await zebras(mesh.anna)
        await mesh.close("anna")
        old = ReleasedMachine(tmp_path / "anna", LATEST)
        # Release 0.11.0 could write this setting, and no later one can.
        with (tmp_path / "anna" / settings.FILE).open("a") as file:
            file.write("lazy_index = true\n")
        assert {it["title"] for it in old.ok("search", "zebra")} == ZEBRAS
        old.ok("create", "old zebra")
        assert len(old.ok("search", "zebra")) == 4
        assert "lazy_index" in (tmp_path / "anna" / settings.FILE).read_text()
        assert "lazy_index" not in settings.load(tmp_path / "anna")
        assert await titles(await mesh.open("anna"), "zebra") == {*ZEBRAS, "old zebra"}


async def test_a_redaction_reaches_texts_and_those_that_they_have_replaced(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        edited = await zebras(anna, SECRET)
        await anna.new("leak", description=SECRET)
        assert await titles(anna, SECRET) == {"leak"}
        await anna.do("redact", node=edited, secret=SECRET)
        assert SECRET.encode() not in contents(tmp_path / "anna")
        assert await titles(anna, SECRET) == set()
        assert await titles(anna, "zebra") == ZEBRAS


@pytest.mark.full
async def test_a_pruning_removes_texts_and_loses_no_other_match(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        edited = await zebras(anna, SECRET)
        await anna.do("archive", node=edited)
        await prune(anna.node, [id_bytes(edited)])
        assert await titles(anna, "zebra") == ZEBRAS - {"edited"}
        files = [path for path in (tmp_path / "anna").rglob("*") if path.is_file()]
        assert [path.name for path in files if SECRET.encode() in path.read_bytes()] == []
