"""A real node stays available to an honest peer under combined load from a malicious one."""

from __future__ import annotations

import json
import os
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
import trio

from capability.entry import LANE_DATA
from capability.ids import root_worknode
from capability.keys import SeedSigner
from capability.ops import OP_REGISTER
from crdt.codec import encode
from crdt.hlc import pack
from mesh.channel import ChannelError
from mesh.core.effects import Effect
from mesh.core.inputs import Address
from mesh.core.version import SOFTWARE
from mesh.core.writes import SetRegister
from mesh.engine.wire import encode_message
from mesh.gossip.messages import Get, Hello, Push, Range, Roots, Rows
from mesh.node.clock import wall_ms
from mesh.node.driver import Driver
from mesh.node.handshake import ChannelKeys, run_handshake
from mesh.node.node import Node, open_node
from mesh.node.setup import prepare_join
from mesh.storage import Home
from mesh.transport import tcp
from simulations.memory import own_peak_memory
from tests.mesh.node.nodes import LOOPBACK, converge, founded, ticket_from
from tests.mesh.replica.raw_writer import RawWriter, put
from tests.mesh.replica.world import Mesh

#: Local writes made during the attack.
WRITES = 50
#: Batches until a write is answered: the current one, its own, and one to spare.
BATCHES_MAX = 3
MEMORY_KIB_MAX = 150 * 1024
FAILURE_EVENTS = {
    "driver.batch_failed",
    "driver.load_failed",
    "driver.effect_failed",
    "node.failed",
}


async def garbage(address: Address) -> None:
    """Send invalid handshakes, and open connections that send nothing."""
    while True:
        try:
            async with await tcp.dial(address) as stream:
                await stream.send_all(os.urandom(96))
                await trio.sleep(0.02)
        except OSError, tcp.DialError, trio.BrokenResourceError:
            await trio.sleep(0.05)


def messages(signer: SeedSigner, mesh: Mesh, leaf: bytes, victim: bytes) -> list[bytes]:
    """Return well-formed abuse: invalid, deferred and future entries, and costly requests."""
    writer = RawWriter(signer, mesh, leaf)
    twin = writer.twin()
    unknown = [put(os.urandom(16), "f", n) for n in range(200)]
    entries = [writer.data(*unknown, hlc=pack(wall_ms(), n)).encode() for n in range(20)]
    future = [writer.data(*unknown[:2], hlc=pack(2**46 + n, 0)).encode() for n in range(20)]
    forks = [twin.twin().data(put(os.urandom(16), "f", n)).encode() for n in range(20)]
    gaps = [
        writer.data(*unknown[:2], skip=5, hlc=pack(2**46 + 100 + n, 0)).encode() for n in range(9)
    ]
    get = Get(1, tuple(Range(victim, 1, 1, 2**40) for _ in range(200)), 1 << 40)
    body = encode((99, b"\xdc" * 20_000, OP_REGISTER))
    return [
        *(encode_message(Push((entry,))) for entry in (*entries, *future, *forks, *gaps)),
        *[encode_message(get)] * 20,
        *[encode_message(Rows(2 * n, b"", 0, False, ())) for n in range(20)],
        *[encode_message(Roots(os.urandom(32), os.urandom(32), n)) for n in range(20)],
        *[body] * 5,
    ]


async def flood(node: Node, keys: ChannelKeys, payloads: list[bytes]) -> None:
    """Send *payloads* as a member, end each round with undecodable bytes, and repeat forever."""
    while True:
        stream = None
        try:
            stream = await tcp.dial(node.listen_addresses[0])
            channel = keys.channel(outbound=True)
            await run_handshake(stream, channel, keys, expected=None)
            for data in (_hello(node), *payloads, *payloads):
                channel.send(data)
                channel.ping(os.urandom(8))
                with trio.move_on_after(1.0):
                    await stream.send_all(channel.take_output())
                with trio.move_on_after(0):
                    channel.receive(bytes(await stream.receive_some(65_536)))
            channel.send(os.urandom(100))
            await stream.send_all(channel.take_output() + os.urandom(1_000))
        except OSError, tcp.DialError, ChannelError, trio.BrokenResourceError:
            await trio.sleep(0.01)
        finally:
            if stream is not None:
                await trio.aclose_forcefully(stream)


def stored_count(node: Node, author: bytes) -> int:
    lane = node.replica.entry_store.ledger.lane(author, LANE_DATA)
    return 0 if lane is None else len(lane)


async def write(node: Node, number: int) -> None:
    await node.submit([SetRegister(root_worknode(node.mesh_id), 0, "title", f"{number}")])


@pytest.fixture
def batches(monkeypatch: pytest.MonkeyPatch) -> Counter[Driver[Any]]:
    """Count the batches that each driver has started."""
    counts: Counter[Driver[Any]] = Counter()
    collect = Driver._collect

    def counting_collect(driver: Driver[Any], *arguments: Any) -> list[Effect]:
        counts[driver] += 1
        return collect(driver, *arguments)

    monkeypatch.setattr(Driver, "_collect", counting_collect)
    return counts


@pytest.mark.full
async def test_a_node_under_one_bad_peers_load_keeps_working(
    tmp_path: Path, batches: Counter[Driver[Any]]
) -> None:
    home = founded(tmp_path / "a")
    async with open_node(home, listen=LOOPBACK, mdns=False) as alpha:
        for name in ("b", "mal"):
            prepare_join(tmp_path / name, (await ticket_from(alpha)).encode(), name, wall_ms())
        (address,) = alpha.listen_addresses
        # Mal joins normally; then an attacker obtains its key.
        async with open_node(tmp_path / "mal", listen=LOOPBACK, mdns=False) as mal:
            signer = SeedSigner(Home(tmp_path / "mal").seed())
            while not alpha.replica.entry_store.ledger.grants_to(signer.public):  # noqa: ASYNC110
                await trio.sleep(0.01)
            leaf = alpha.replica.entry_store.ledger.grants_to(signer.public)[0][0]
            await converge(alpha, mal)
        genesis = alpha.replica.entry_store.read(1)
        mesh = Mesh(signer, genesis)
        keys = ChannelKeys.create(signer, alpha.mesh_id)
        async with open_node(tmp_path / "b", listen=LOOPBACK, mdns=False) as beta:
            await converge(alpha, beta)
            before = own_peak_memory() >> 10
            payloads = messages(signer, mesh, leaf, alpha.node_key)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(garbage, address)
                nursery.start_soon(flood, alpha, keys, payloads)
                waited = []
                # Wait until the attack has got through: entries signed by Mal are stored.
                while len(waited) < WRITES or stored_count(alpha, signer.public) <= 10:
                    batches_before = batches[alpha._parts.driver]
                    await write(alpha, len(waited))
                    waited.append(batches[alpha._parts.driver] - batches_before)
                    await trio.sleep(0.02)
                nursery.cancel_scope.cancel()
            assert max(waited) <= BATCHES_MAX
            await write(beta, -1)
            await converge(alpha, beta)
            assert (own_peak_memory() >> 10) - before < MEMORY_KIB_MAX
    lines = [json.loads(line) for line in (home / "node.log").read_text().splitlines()]
    assert not [line for line in lines if line["event"] in FAILURE_EVENTS]
    assert {line["event"] for line in lines if line["level"] == "error"} <= {"log.forked"}


def _hello(node: Node) -> bytes:
    # With another authority root, the node would take no pushed data before the peer's rows.
    auth_root, _ = node.replica.port.roots()
    return encode_message(
        Hello(1, 1, 0, SOFTWARE, 1, auth_root, bytes(32), (None, None), (), "", wall_ms())
    )
