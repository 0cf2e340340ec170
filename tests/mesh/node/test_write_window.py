"""Several writes of one handler in one entry."""

import pytest
import trio

from capability.ops import NS_PLAIN
from mesh.core.errors import MeshError, NotFound, StorageError
from mesh.core.writes import SetRegister
from mesh.engine.engine import Engine
from mesh.storage import SqliteStore
from mesh.worknode.lookup.reading import read_fields
from tests.mesh.features.members import mesh_of


def entries(node):
    return len(node.replica.table.hlcs)


def value(node, name):
    return read_fields(node.replica, node.replica.store.root).register(NS_PLAIN, name)


async def put(node, name, text):
    await node.submit([SetRegister(node.replica.store.root, NS_PLAIN, name, text)])


async def test_a_handler_reads_its_own_writes_and_they_share_an_entry(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        anna, ben = mesh.anna, await mesh.join("ben")
        node, before = anna.node, entries(anna.node)
        async with node.one_entry():
            await put(node, "first", "a")
            await node.settled()
            with pytest.raises(NotFound):
                await node.submit([SetRegister(bytes(15) + b"x", NS_PLAIN, "first", "x")])
            async with node.one_entry():
                await put(node, "first", value(node, "first") + "b")
        assert entries(node) == before + 1
        await mesh.agree(anna, ben)
        assert value(ben.node, "first") == "ab"
        assert node.status()["state_hash"] == ben.node.status()["state_hash"]


async def test_a_handler_that_suspends_holds_up_nobody(tmp_path):
    async with mesh_of(tmp_path) as mesh, trio.open_nursery() as nursery:
        node, other_is_done = mesh.anna.node, trio.Event()

        async def other():
            await put(node, "other", "x")
            other_is_done.set()

        async with node.one_entry():
            await put(node, "first", "a")
            nursery.start_soon(other)
            await other_is_done.wait()
            await put(node, "second", "b")
        await mesh.close("anna")
        node = (await mesh.open("anna")).node
        assert [value(node, name) for name in ("first", "other", "second")] == ["a", "x", "b"]


@pytest.mark.parametrize(
    ("owner", "method", "error"),
    [(SqliteStore, "commit", StorageError), (Engine, "handle", MeshError)],
)
async def test_nobody_learns_of_writes_whose_batch_fails(
    tmp_path, monkeypatch, owner, method, error
):
    real, is_armed, seen = getattr(owner, method), [], []

    def failing(*arguments):
        if is_armed:
            is_armed.clear()
            raise OSError("broken")
        return real(*arguments)

    async def read():
        await node.settled()
        seen.append(value(node, "first"))

    async def write():
        async with node.one_entry():
            await put(node, "first", "a")
            nursery.start_soon(read)
            is_armed.append(True)
            await put(node, "second", "b")

    monkeypatch.setattr(owner, method, failing)
    async with mesh_of(tmp_path) as mesh, trio.open_nursery() as nursery:
        node = mesh.anna.node
        with pytest.raises(error):
            await write()
        assert value(node, "first") is None
        async with node.one_entry():
            await put(node, "third", "c")
        assert value(node, "third") == "c"
    assert seen == [None]
