"""The home of each release is converted, and reads the same. An older node is then refused."""

import json
import sqlite3
from contextlib import closing

import pytest

from mesh.features.pruning.conversion import convert, is_converted
from mesh.operations.context import Context
from tests.mesh.features.members import Member
from tests.mesh.node.pruned import offline
from tests.released.compare import differences
from tests.released.home import HERE, extract
from tests.released.recorded import without_prose
from tests.released.release import COMMITS, SINCE_0_6
from tests.released.sample import stop_clock, unpack

SAMPLES = [*((it, "sample") for it in COMMITS), *((it, "pruned") for it in SINCE_0_6)]


async def answers(node):
    ask = Member(Context(node, is_running=False)).do
    listed = await ask("list") + await ask("list", archived=True)
    found = {
        "list": listed,
        "tree": await ask("tree"),
        "history": [await ask("history", node=it["id"]) for it in listed],
        "budgets": await ask("budget_show", node="/"),
    }
    return without_prose(json.loads(json.dumps(found)))


async def check_conversion(home):
    async with offline(home) as node:
        await node.seal()
        before = await answers(node)
        await convert(node)
        entries = node.replica.entry_store
        assert is_converted(node.replica)
        assert not any(entries.is_exposed(it.entry) for it in entries.reader.entries())
        assert differences(before, await answers(node)) == []
        state_hash = node.replica.state_hash()
    with closing(sqlite3.connect(home / "mesh.db")) as database, database:
        assert database.execute("DELETE FROM snapshot").rowcount
    async with offline(home) as node:
        assert node.replica.state_hash() == state_hash


@pytest.mark.full
@pytest.mark.every_release
@pytest.mark.parametrize(("release", "name"), SAMPLES)
async def test_a_converted_sample_reads_the_same(tmp_path, monkeypatch, release, name):
    stop_clock(monkeypatch, unpack(tmp_path, release, name))
    await check_conversion(tmp_path / "home")


@pytest.mark.full
async def test_a_converted_home_of_the_first_format_reads_the_same(tmp_path):
    extract(HERE / "format-1.tar.xz", tmp_path)
    await check_conversion(tmp_path / "home")
