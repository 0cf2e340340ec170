"""Files among several nodes: copies, fetching on demand, repair, deletion and leaving."""

from __future__ import annotations

import hashlib
import os
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
import trio

from capability.ops import NS_COMMENT
from mesh.core.errors import NotFound, Unavailable
from mesh.core.writes import AddToSet
from mesh.features.files import replication
from mesh.features.files.storage import FileStorage
from mesh.node.clock import wall_ms
from mesh.node.node import open_node
from mesh.node.setup import prepare_join
from mesh.operations.context import Context
from mesh.storage.blobs import BlobStore
from mesh.testing import Cluster
from mesh.transfer import placement
from mesh.transfer.messages import CHUNK_BYTES
from mesh.worknode.items.resolve import resolve
from mesh.worknode.outputs.files import COPIES
from tests.mesh.features.files.helpers import (
    WAIT_S,
    advance,
    attach,
    blob,
    read,
    replicating,
    wait_for_copies,
)
from tests.mesh.features.members import Member, mesh_of
from tests.waiting import until

pytestmark = pytest.mark.integration
DATA = os.urandom(3 * CHUNK_BYTES + 17)


@pytest.mark.full
async def test_a_file_is_read_after_its_author_has_gone(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna = mesh.anna
        ben, cleo, dan = [await mesh.join(name) for name in ("ben", "cleo", "dan")]
        file = await attach(anna, await anna.new("task"), DATA)
        await mesh.agree(anna, ben, cleo, dan)
        async with replicating(ben, cleo):
            assert await wait_for_copies(dan, file, 3) == ["anna", "ben", "cleo"]
        await mesh.close("anna")
        assert not blob(dan, file).exists()
        assert await read(dan, file, wait=WAIT_S) == DATA
        # A fourth copy is only a cache.
        async with replicating(dan):
            await trio.sleep(0.3)
        assert await wait_for_copies(dan, file, 3) == ["anna", "ben", "cleo"]


async def test_nodes_that_cannot_dial_each_other_use_a_relay(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        for name in ("ben", "cleo"):
            prepare_join(tmp_path / name, (await mesh.anna.do("invite"))["ticket"], name, wall_ms())
        async with (
            open_node(tmp_path / "ben", listen=(), mdns=False) as first,
            open_node(tmp_path / "cleo", listen=(), mdns=False) as second,
        ):
            ben, cleo = (Member(Context(node, is_running=True)) for node in (first, second))
            await mesh.agree(mesh.anna, ben, cleo)
            file = await attach(ben, "/", DATA)
            await mesh.agree(mesh.anna, ben, cleo)
            assert await read(cleo, file, wait=WAIT_S) == DATA
            assert list(second.hellos()) == [mesh.anna.node.node_key]
        assert not blob(mesh.anna, file).exists()


async def test_an_unreachable_file_names_its_holders(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        ben = await mesh.join("ben")
        file = await attach(mesh.anna, "/", DATA)
        await mesh.agree(mesh.anna, ben)
        await mesh.close("anna")
        with pytest.raises(Unavailable, match="no copy is reachable; it is stored on anna"):
            await read(ben, file)


@pytest.mark.full
async def test_corrupted_copies_are_fetched_again(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, ben, cleo = mesh.anna, await mesh.join("ben"), await mesh.join("cleo")
        file = await attach(anna, "/", DATA)
        await mesh.agree(anna, ben, cleo)
        blob(anna, file).write_bytes(DATA[::-1])
        with pytest.raises(Unavailable):
            await read(ben, file)
        assert not blob(ben, file).exists()
        blob(anna, file).write_bytes(DATA)
        assert await read(ben, file, wait=WAIT_S) == DATA
        blob(anna, file).write_bytes(DATA[::-1])
        assert await read(cleo, file, wait=WAIT_S) == DATA
        assert await read(anna, file, wait=WAIT_S) == DATA


async def test_the_sweep_repairs_a_damaged_copy(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        file = await attach(anna, "/", DATA)
        await mesh.agree(anna, ben)
        async with replicating(ben):
            await wait_for_copies(anna, file, 2)
        blob(anna, file).write_bytes(DATA[::-1])
        os.utime(blob(anna, file), (0, 0))
        async with replicating(anna):
            store, digest = FileStorage.of(anna.node).blobs, bytes.fromhex(file["sha256"])
            await until(lambda: store.has(digest) and store.path(digest).stat().st_mtime > 0)
            await wait_for_copies(anna, file, 2)
        assert blob(anna, file).read_bytes() == DATA


async def test_a_download_is_resumed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with mesh_of(tmp_path) as mesh:
        ben = await mesh.join("ben")
        file = await attach(mesh.anna, "/", DATA)
        await mesh.agree(mesh.anna, ben)
        FileStorage.of(ben.node).blobs.extend(bytes.fromhex(file["sha256"]), 0, DATA[:-100])
        written, extend = [], BlobStore.extend

        def counting(store: BlobStore, digest: bytes, offset: int, data: bytes) -> int:
            written.append(len(data))
            return extend(store, digest, offset, data)

        monkeypatch.setattr(BlobStore, "extend", counting)
        assert await read(ben, file, wait=WAIT_S) == DATA
        assert sum(written) == 100


async def test_deleted_and_expired_files_leave_every_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(replication, "SWEEP_S", 0.2)
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        task = await anna.new("task")
        await anna.do("file_keep", node=task, period="1d")
        secret, old = await attach(anna, task, b"secret"), await attach(anna, task, b"old")
        pinned = await attach(anna, task, b"pinned", pin=True)
        async with replicating(anna, ben):
            for file in (secret, old, pinned):
                await wait_for_copies(anna, file, 2)
            await ben.do("file_delete", file=secret["id"])
            await until(lambda: not blob(anna, secret).exists())
            assert not blob(ben, secret).exists()
            await anna.do("done", node=task)
            await mesh.agree(anna, ben)
            advance(monkeypatch, anna.node, 1.1)
            await until(lambda: not (blob(anna, old).exists() or blob(ben, old).exists()))
        assert await read(ben, pinned) == b"pinned"
        with pytest.raises(NotFound, match="has expired"):
            await read(ben, old)


@pytest.mark.full
async def test_members_that_cannot_keep_a_copy_are_passed_over(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, observer = mesh.anna, await mesh.join("observer", role="observer")
        full, ben = await mesh.join("full"), await mesh.join("ben")
        FileStorage.of(full.node).quota = lambda: 10
        file = await attach(anna, "/", DATA)
        # Nobody can confirm a copy for another member.
        forged = AddToSet(
            resolve(anna.node.replica, file["id"]), NS_COMMENT, COPIES, full.node.node_key
        )
        await anna.node.submit([forged])
        await mesh.agree(anna, observer, full, ben)
        async with replicating(observer, full, ben):
            assert await wait_for_copies(anna, file, 2) == ["anna", "ben"]
        assert not blob(observer, file).exists()
        assert not blob(full, file).exists()
        assert await read(observer, file, wait=WAIT_S) == DATA


async def test_the_quota_evicts_cached_files_but_no_confirmed_copy(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        FileStorage.of(ben.node).quota = lambda: 25
        own = await attach(ben, "/", b"o" * 10)
        first, second = await attach(anna, "/", b"1" * 10), await attach(anna, "/", b"2" * 10)
        await mesh.agree(anna, ben)
        for file in (first, second):
            await read(ben, file, wait=WAIT_S)
        assert [blob(ben, file).exists() for file in (own, first, second)] == [True, False, True]


async def test_leaving_waits_for_sole_copies(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        file = await attach(ben, "/", DATA)
        await mesh.agree(anna, ben)
        assert (await ben.do("leave"))["sole_copies"] == 1
        with pytest.raises(Unavailable, match=r"report\.txt|has all of this node's writes"):
            await ben.do("leave", yes=True, timeout=1)
        async with replicating(anna):
            assert (await ben.do("leave", yes=True, timeout=WAIT_S))["done"]
        await mesh.close("ben")
        assert await wait_for_copies(anna, file, 1) == ["anna"]
        assert await read(anna, file) == DATA


@pytest.mark.full
@pytest.mark.parametrize("nodes", [8, pytest.param(19, marks=pytest.mark.slow)])
@pytest.mark.parametrize("has_bug", [False, True])
def test_a_large_mesh_copies_a_file_although_its_first_ranks_have_died(
    tmp_path, monkeypatch, nodes, has_bug
):
    monkeypatch.undo()  # Virtual time needs no shorter periods.
    monkeypatch.setattr(replication, "_FEW_TAKERS", nodes - 3)
    if has_bug:
        monkeypatch.setattr(replication.Replicator, "_take_back_left_files", AsyncMock())
    (tmp_path / "report").write_bytes(b"figures")

    async def key_of(node):
        return node.node_key

    with Cluster(nodes, virtual=True) as cluster, cluster.connect("node-1") as m:
        cluster.sleep(5)
        keys = {name: cluster._running[name].call(key_of) for name in cluster.names[1:]}
        digest = hashlib.sha256(b"figures").digest()
        ranked = sorted(keys, key=lambda name: placement._score(digest, keys[name]))
        # The others have not noticed yet, and all of them rank too low to look at once.
        for name in ranked[:4]:
            cluster.kill(name)
        m.ask("attach", node="/", files=[str(tmp_path / "report")])
        cluster.sleep(6 * placement.STEP_S)
        (file,) = m.ask("file_list", node="/")
    holders = {holder.partition(" ")[0] for holder in file["copies"]}
    assert (holders >= {"node-1", *ranked[4:6]}) != has_bug
