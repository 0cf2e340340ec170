"""A pruning erases redacted text and the files of pruned items from every member's home."""

from __future__ import annotations

import base64
import json
import re
import shutil
import sqlite3
import zlib
from contextlib import closing, suppress

import pytest

from mesh.core.errors import NotFound
from mesh.core.writes import SetRegister
from mesh.features.files.log_publisher import LogPublisher
from mesh.features.tree import redact
from mesh.operations.context import Context
from mesh.replica.pruning.safeguards import PruningRefused
from mesh.storage.attempt_logs import log_path
from mesh.storage.blobs import BlobStore
from mesh.worknode.syntax.redaction import secrets_of
from mesh.worknode.syntax.text import id_bytes, id_text
from tests.mesh.features.members import Member, mesh_of
from tests.mesh.node.pruned import add_tasks, agree, offline, prune
from tests.waiting import until

pytestmark = pytest.mark.full
CORE = "hunter2x9q"
SECRET = f'pä"{CORE}/k3y'


def inflated(data):
    yield data
    for start in re.finditer(rb"\x78[\x01\x5e\x9c\xda]", data):
        with suppress(zlib.error):
            yield from inflated(zlib.decompressobj().decompress(data[start.start() :]))


def leaks(home):
    """Return the files that have the secret: raw, in a row, or compressed."""
    copy = home.with_name("copy")
    shutil.rmtree(copy, ignore_errors=True)
    shutil.copytree(home, copy)
    contents = [(path.name, path.read_bytes()) for path in copy.rglob("*") if path.is_file()]
    for path in copy.glob("*.db"):
        with closing(sqlite3.connect(path)) as database:
            tables = database.execute(
                "SELECT name FROM sqlite_master WHERE type = 'table' AND rootpage"
            )
            for (table,) in tables.fetchall():
                rows = database.execute(f"SELECT * FROM {table}")
                contents += [(path.name, it) for row in rows for it in row if isinstance(it, bytes)]
    return {name for name, data in contents if any(CORE.encode() in it for it in inflated(data))}


async def erase(keeper, items=()):
    await prune(keeper.node, items, secrets=tuple(secrets_of(keeper.node.replica)))


async def followed(*members):
    await agree(*(it.node for it in members))
    for member in members:
        async with member.node.pruner.lock:
            pass


async def attach(member, task, text):
    content = base64.b64encode(text.encode()).decode()
    return await member.do("file_upload", node=task, name=f"{len(text)}.txt", content=content)


def write_log(member, task, text):
    path = log_path(member.node.home.path, task, 1)
    path.parent.mkdir(parents=True)
    path.write_text(text)
    return path


@pytest.mark.parametrize("writes", [0, pytest.param(1_400, marks=pytest.mark.slow)])
async def test_a_redacted_password_is_in_no_members_storage(tmp_path, writes):
    async with mesh_of(tmp_path) as mesh:
        anna, bert, away = mesh.anna, await mesh.join("bert"), await mesh.join("away")
        task = await bert.new(f"use {SECRET}", description=f"it is {SECRET}")
        await bert.do("comment", node=task, text=f"really {SECRET}")
        await bert.do("emit", type="login", data=json.dumps({SECRET: SECRET}))
        await bert.do("claim", node=task)
        # The title is cut within the secret, and the body is divided within it.
        result = ("x" * 66 + SECRET + "\n").ljust(14_998, "y") + SECRET
        await bert.do("done", node=task, result=result)
        for number in range(writes):  # A long log is compressed.
            await bert.node.submit([SetRegister(id_bytes(task), 0, "count", number)])
        await mesh.agree(anna, bert, away)
        files = [await attach(it, task, SECRET + it.node.name) for it in (bert, away)]
        harmless = await attach(bert, task, "harmless")
        for member in (anna, bert, away):
            home = member.node.home.path
            write_log(member, task, f"$ login {SECRET}\n")
            (home / "node.log.1").write_text(json.dumps({"error": SECRET}))
            member.node.pruner.store.backup_to(home / "mesh.db.damaged-20260101-000000")
            assert await member.do("search", text=CORE)
        await LogPublisher.of(bert.node).step()
        await mesh.agree(anna, bert, away)
        await mesh.close("away")
        assert {"mesh.db", "index.db", "1.log", "node.log.1"} < leaks(tmp_path / "away")

        await anna.do("redact", node=task, secret=SECRET)
        assert (await anna.do("prune", older_than="30d", yes=True))["done"]
        await followed(anna, bert)
        await erase(anna)
        members = anna, bert, await mesh.open("away"), await mesh.join("runner", ephemeral=True)
        await followed(*members)
        for member in members:
            assert await member.do("search", text="really")
            assert leaks(member.node.home.path) == set()
            assert secrets_of(member.node.replica) == []
        for file in files:
            with pytest.raises(NotFound, match="redacted"):
                await anna.do("file_read", file=file["id"])
        assert await anna.do("file_read", file=harmless["id"])


async def test_merged_texts_and_approvals_outlast_the_erasure(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, bert = mesh.anna, await mesh.join("bert")
        text = await anna.new("text", description=f"one\n\n{SECRET}\n\ntwo")
        await mesh.agree(anna, bert)
        await mesh.close("bert")
        await anna.do("update", node=text, description=f"ONE\n\n{SECRET}\n\ntwo")
        async with offline(tmp_path / "bert") as node:
            bert = Member(Context(node, is_running=True))
            await bert.do("update", node=text, description=f"one\n\n{SECRET}\n\nTWO")
        await mesh.agree(anna, await mesh.open("bert"))
        task = await anna.new("work")
        await anna.do("gate_add", name="look", human=True, on=task)
        await anna.do("claim", "agent", node=task)
        await anna.do("done", "agent", node=task, result=SECRET)
        await anna.do("review", "@anna", node=task, approve=True, person=True)
        await anna.do("redact", node=task, secret=SECRET)
        stars = "*" * len(SECRET.encode())

        async def shown():
            return json.dumps([await anna.do("show", node=it) for it in (text, task)], indent=1)

        before = await shown()
        assert "ONE\\n\\n(redacted)\\n\\nTWO" in before
        await erase(anna)
        assert (await shown()).replace(stars, "(redacted)") == before


@pytest.mark.parametrize("is_concurrent", [True, False])
async def test_text_that_a_pruning_misses_stays_hidden_until_the_next(tmp_path, is_concurrent):
    async with mesh_of(tmp_path) as mesh:
        anna, bert = mesh.anna, await mesh.join("bert", role="root")
        gone, stays = await add_tasks(anna.node, 2, done=True)
        await anna.node.submit([SetRegister(it, 0, "_note", SECRET) for it in (gone, stays)])
        await mesh.agree(anna, bert)
        await mesh.close("bert")
        async with offline(tmp_path / "bert") as node:
            bert = Member(Context(node, is_running=True))
            await bert.do("comment", node=id_text(stays), text=SECRET)
            await (bert if is_concurrent else anna).do("redact", node=id_text(gone), secret=SECRET)
        await erase(anna, [gone])
        await followed(anna, bert := await mesh.open("bert"))
        for member in (anna, bert):
            shown = json.dumps(await member.do("show", node=id_text(stays)))
            assert "(redacted)" in shown
            assert CORE not in shown
        await erase(anna)
        await followed(anna, bert)
        assert leaks(tmp_path / "anna") == leaks(tmp_path / "bert") == set()


async def test_the_keeper_redacts_an_erased_text_that_returns(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, task = mesh.anna, await mesh.anna.new(SECRET)
        worker = await mesh.join("worker", role="worker")
        await worker.do("claim", node=task)
        await anna.do("redact", node=task, secret=SECRET)
        await erase(anna)
        await followed(anna, worker)
        await worker.do("done", node=task, result=SECRET)
        await until(lambda: SECRET in secrets_of(worker.node.replica))
        await erase(anna)
        await followed(anna, worker)
        assert leaks(tmp_path / "anna") == leaks(tmp_path / "worker") == set()


async def test_erased_redactions_do_not_count_and_a_status_is_not_erased(tmp_path, monkeypatch):
    monkeypatch.setattr(redact, "REDACTIONS_MAX", 1)
    async with mesh_of(tmp_path) as mesh:
        anna, task = mesh.anna, await mesh.anna.new(SECRET)
        await anna.do("cancel", node=task)
        await anna.do("redact", node=task, secret=SECRET)
        await erase(anna)
        await anna.do("redact", node=task, secret="cancelled")
        with pytest.raises(PruningRefused):
            await erase(anna)


async def test_only_the_files_of_pruned_items_are_deleted(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, bert = mesh.anna, await mesh.join("bert")
        gone, stub, stays = map(id_text, await add_tasks(bert.node, 3, done=True))
        files = [await attach(bert, gone, text) for text in ("own", "shared")]
        kept = [await attach(bert, stays, "shared")]
        logs = [write_log(bert, task, "output") for task in (gone, stub, stays)]
        await mesh.agree(anna, bert)
        await mesh.close("bert")
        async with offline(tmp_path / "bert") as node:
            kept.append(await attach(Member(Context(node, is_running=True)), stub, "late"))
        await erase(anna, map(id_bytes, [gone, stub, *(it["id"] for it in files)]))
        await followed(anna, await mesh.open("bert"))
    stored = BlobStore.of(tmp_path / "bert").scan()
    assert {digest.hex() for digest in stored} == {it["sha256"] for it in kept}
    assert [log.exists() for log in logs] == [False, True, True]
