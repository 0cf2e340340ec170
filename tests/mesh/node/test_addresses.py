"""Nodes on machines with many addresses, or with addresses that other machines share."""

from __future__ import annotations

from pathlib import Path

from mesh.core.inputs import DialFailed
from mesh.core.limits import ADDRESSES_MAX
from mesh.node.clock import wall_ms
from mesh.node.node import open_node
from mesh.node.setup import prepare_join
from tests.mesh.node.helpers import signer
from tests.mesh.node.nodes import LOOPBACK, converge, create, founded, ticket_from
from tests.mesh.node.wires import two_endpoints


async def test_machine_with_more_addresses_than_the_limit_is_admitted(tmp_path: Path) -> None:
    addresses = [(f"127.0.0.{host}", 0) for host in range(1, ADDRESSES_MAX + 2)]
    async with open_node(founded(tmp_path / "a"), listen=LOOPBACK, mdns=False) as a:
        ticket = await ticket_from(a)
        await create(a, "before")
        prepare_join(tmp_path / "b", ticket.encode(), "beta", wall_ms())
        async with open_node(tmp_path / "b", listen=addresses, mdns=False) as b:
            await converge(a, b)
            ((_, link),) = a._parts.driver.engine.links.items()
            assert link.hello is not None
            assert link.hello.addresses == b.listen_addresses[:ADDRESSES_MAX]


async def test_self_connection_is_distinguished_from_a_copied_home() -> None:
    """Two machines with Docker share an address, which is normal; sharing a key is a fault."""
    async with two_endpoints(numbers=(1, 1)) as (a, b, address):
        b.links.connect(address, signer(3).public)
        a.links.connect(address, None)
        own, copy = await b.first(DialFailed), await a.first(DialFailed)
        assert (own.is_own, copy.is_own) == (True, False)
        assert "copy" in copy.reason
