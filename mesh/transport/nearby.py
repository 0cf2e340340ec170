"""
Discovery for a machine that has not joined yet: listing meshes and requesting to join.

Like `mesh.transport.discovery`, this uses unauthenticated mDNS. Two users then verify the peer and
the mesh by comparing a code (`mesh.node.pairing`).
"""

from __future__ import annotations

import ipaddress
import os
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING, Final

from crdt.classes import define, field, frozen
from mesh.transport.discovery import SERVICE, VERSION, addresses_in, open_on, text_in
from mesh.transport.interfaces import by_family, one_family_each, own_addresses
from mesh.transport.tcp import is_loopback

if TYPE_CHECKING:
    from zeroconf import ServiceInfo, Zeroconf

#: Meshes listed per network. An estimate: a company's offices.
MESHES_MAX: Final = 32
_DETAILS_MS: Final = 1_500


@frozen
class Nearby:
    """A mesh found by mDNS: a hash of its id, its name, and how many members answered."""

    tag: str
    name: str
    members: int


@define(eq=False)
class Network:
    """One mDNS scan of the local network for meshes (groups of nodes) that could be joined."""

    zeroconf: Zeroconf
    own: tuple[str, ...]
    _records: dict[str, ServiceInfo] = field(factory=dict)
    _lock: threading.Lock = field(factory=threading.Lock)

    def resolve(self, name: str) -> None:
        """Look up the mDNS service record with this name, and remember it if it answers."""
        info = self.zeroconf.get_service_info(SERVICE, name, _DETAILS_MS)
        if info is not None:
            with self._lock:
                self._records[name] = info

    def meshes(self) -> list[Nearby]:
        """Return the networks (meshes) that the mDNS scan has found so far, sorted by name."""
        meshes: dict[str, Nearby] = {}
        with self._lock:
            records = list(self._records.values())
        for info in records:
            tag = text_in(info, b"mesh")
            name = text_in(info, b"name")
            if tag and name and addresses_in(info):
                known = meshes.get(tag, Nearby(tag, name, 0))
                meshes[tag] = Nearby(tag, known.name, known.members + 1)
        return sorted(meshes.values(), key=lambda mesh: (mesh.name, mesh.tag))[:MESHES_MAX]

    def request_join(self, tag: str, who: str, port: int) -> None:
        """Announce by mDNS that *who*, listening on *port*, wants to join the network *tag*."""
        from zeroconf import ServiceInfo  # noqa: PLC0415 - 85 ms

        token = os.urandom(8).hex()
        info = ServiceInfo(
            SERVICE,
            f"{token}-joins.{SERVICE}",
            addresses=[ipaddress.ip_address(host).packed for host in self.own],
            port=port,
            properties={b"wants": tag.encode(), b"who": who.encode(), b"v": VERSION},
            server=f"{token}.local.",
        )
        self.zeroconf.register_service(info, cooperating_responders=True)


@contextmanager
def browse(own: Sequence[str] | None = None) -> Iterator[Network]:
    """
    Scan for nodes by mDNS within a `with` block, and withdraw any request to join on exit.

    Raises:
        OSError: This machine has no network.
    """
    from zeroconf import ServiceBrowser, ServiceStateChange  # noqa: PLC0415 - as above

    known = own_addresses() if own is None else tuple(own)
    hosts = tuple(host for host in known if not is_loopback(host)) or tuple(known)
    if not hosts:
        raise OSError("this machine has no network")
    # Members announce on the best interface's network in this family.
    hosts = by_family(one_family_each(hosts))[0]
    zeroconf = open_on(hosts)
    network = Network(zeroconf, hosts)

    def changed(name: str, state_change: ServiceStateChange, **_: object) -> None:
        if state_change is not ServiceStateChange.Removed:
            # Resolve in another thread, because this one must receive the response.
            threading.Thread(target=network.resolve, args=(name,), daemon=True).start()

    browser = ServiceBrowser(zeroconf, SERVICE, handlers=[changed])
    try:
        yield network
    finally:
        browser.cancel()
        zeroconf.close()
