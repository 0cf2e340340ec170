"""The home of each release is converted, and reads the same. An older node is then refused."""

import json
import re
import shutil
import sqlite3
from contextlib import closing

import pytest

from mesh.features.pruning.conversion import convert, is_converted
from mesh.operations.context import Context
from mesh.worknode.syntax.redaction import REDACTED
from tests.cli.machine import LOOPBACK_ONLY
from tests.mesh.features.members import Member
from tests.mesh.node.pruned import offline
from tests.released.compare import differences
from tests.released.home import HERE, extract
from tests.released.mixed import converge, mixed_mesh
from tests.released.recorded import without_prose
from tests.released.release import COMMITS, SINCE_0_6
from tests.released.sample import stop_clock, unpack
from tests.waiting import wait_until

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
    # Like any pruning, it erases what is redacted.
    return without_prose(json.loads(re.sub(r"\*{8,}", REDACTED, json.dumps(found))))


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
@pytest.mark.parametrize(("release", "name"), SAMPLES)
async def test_a_converted_sample_reads_the_same(tmp_path, monkeypatch, release, name):
    stop_clock(monkeypatch, unpack(tmp_path, release, name))
    await check_conversion(tmp_path / "home")


@pytest.mark.full
async def test_a_converted_home_of_the_first_format_reads_the_same(tmp_path):
    extract(HERE / "format-1.tar.xz", tmp_path)
    await check_conversion(tmp_path / "home")


@pytest.mark.full
@pytest.mark.integration
def test_the_last_release_works_until_the_conversion_and_is_then_refused_clearly(tmp_path):
    with mixed_mesh(tmp_path) as (new, old):
        website = new.ok("create", "Website", "--kind", "project")["id"]
        converge(new, old)
        refused = new.run("invite", "--under", website)
        assert refused.returncode == 5 and "old runs 0.12.0" in refused.stderr, refused

        old.ok("down")
        wait_until(lambda: new.run("invite", "--under", website).returncode == 0)
        old.ok("up", *LOOPBACK_ONLY)
        wait_until(lambda: "needs 0.13.0" in old.run("status").stdout)
        assert [it["title"] for it in old.ok("list")] == ["Website"]

        for machine in (old, new):
            machine.ok("down")
        shutil.copy(new.home / "mesh.db", old.home / "mesh.db")
        assert "newer" in old.run("list").stderr
