"""
Discovery of members on the local network by mDNS. Its results are untrusted hints.

Zeroconf runs its own event loop in its own thread. Its blocking calls are made from worker threads,
and results return through trio's `run_sync_soon`. Interfaces are always named explicitly, so no
multicast route is needed, and discovery restarts when they change. A missing network, a socket
error or a hostile response is logged and retried; it never stops the node.

Registration and browsing run concurrently, so that probing for the registration does not delay
finding a peer, which takes about 1.2 s.

Zeroconf asks only during its first 14 s, which an outage may cover. So the node keeps asking for
the members that it misses. It asks for them by name, so that the others need not answer.

Source: Cheshire and Krochmal, "Multicast DNS", 2013, sections 5.2 and 8,
https://www.rfc-editor.org/rfc/rfc6762.
Differs: the pause between questions stops growing at 30 s instead of an hour, because separated
members repeat each other's work.
"""

from __future__ import annotations

import contextlib
import hashlib
import ipaddress
import logging
import random
import time
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Collection, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import trio

from capability.ids import NodeKey
from crdt.classes import define, field, frozen
from mesh.core.backoff import Backoff
from mesh.core.effects import Log
from mesh.core.inputs import MDNS, Address, Found
from mesh.transport.interfaces import bindable_addresses, by_family, one_family_each
from mesh.transport.tcp import is_loopback

if TYPE_CHECKING:
    from zeroconf import ServiceBrowser, ServiceInfo, Zeroconf

SERVICE: Final = "_worknode-mesh._tcp.local."
VERSION: Final = b"1"
#: Addresses remembered in order to ignore repeated announcements.
#: Source: security review, "≤ 256 cached peers, never trusted".
FOUND_MAX: Final = 256
#: Names waiting to be resolved, and addresses accepted per name. Both are limited because
#: announcements are unauthenticated.
NAMES_WAITING_MAX: Final = 64
ADDRESSES_PER_NAME_MAX: Final = 8
#: Join requests that are remembered, newest first. An estimate: one classroom.
REQUESTS_MAX: Final = 16
_NAME_BYTES_MAX: Final = 64
#: How often the machine's addresses are checked, to detect a move to another network.
POLL_S: Final = 2.0
#: The delay after a failure, which doubles up to the maximum.
RETRY_S_MIN: Final = 2.0
RETRY_S_MAX: Final = 60.0
#: Names resolved concurrently, so that one that never answers does not block the others.
RESOLVERS: Final = 4
#: The timeout for resolving one name.
RESOLVE_MS_MAX: Final = 3_000
#: How long a stopping node waits for zeroconf's goodbye, which takes about 0.4 s.
CLOSE_S_MAX: Final = 2.0
#: The pause between questions for missing members, which doubles up to the maximum. Guesses.
ASK_S_MIN: Final = 4.0
ASK_S_MAX: Final = 30.0
#: Members asked for at once, which fill one packet. Of more, a random sample is taken.
QUESTIONS_MAX: Final = 32
#: A check of the addresses that comes this late means that the machine has slept. A guess.
ASLEEP_S_MIN: Final = 30.0
#: DNS record types, and the class "Internet" (RFC 1035 and 2782).
_PTR = 12
_SRV = 33
_IN = 1


def mesh_tag(mesh_id: bytes) -> str:
    """Hash a network's id to a short tag for mDNS, which tells networks apart but hides the id."""
    return hashlib.blake2b(mesh_id, digest_size=8).hexdigest()


def record_name(mesh_id: bytes, node_key: NodeKey) -> str:
    return f"{node_key.hex()[:16]}-{mesh_tag(mesh_id)[:8]}.{SERVICE}"


@frozen
class Missing:
    """The *members* that a node cannot reach. A node that *is_alone* looks for any member."""

    members: Collection[NodeKey] = ()
    is_alone: bool = False

    def names(self, mesh_id: bytes) -> set[str]:
        """Return the mDNS names to ask for."""
        if self.is_alone:
            return {SERVICE}
        return {record_name(mesh_id, member) for member in self.members}


@frozen
class Request:
    """An unauthenticated request to join, announced by mDNS from a machine on the local network."""

    name: str
    address: Address


@frozen
class Announcement:
    """What this node publishes about itself by mDNS: its network, its key and its addresses."""

    mesh_id: bytes
    node_key: NodeKey
    addresses: tuple[Address, ...]
    #: Shown to newcomers so that they can choose a mesh.
    mesh_name: str = ""
    #: False for a machine that only looks for members.
    is_published: bool = True

    @property
    def name(self) -> str:
        return record_name(self.mesh_id, self.node_key)

    def interfaces(self, own: Sequence[str]) -> tuple[str, ...]:
        """
        Return the local addresses on which to send mDNS announcements.

        If the node listens only on loopback, only that is used. An interface uses IPv6 only if it
        has no IPv4, since one family suffices. Addresses that the machine has lost are omitted.
        """
        hosts = [host for host, _ in self.addresses]
        is_loopback_only = bool(hosts) and all(is_loopback(host) for host in hosts)
        usable = [host for host in own if is_loopback(host) is is_loopback_only]
        return one_family_each(usable)

    def info(self, interfaces: Sequence[str]) -> ServiceInfo | None:
        """Return this node's mDNS service record; None if it listens on none of *interfaces*."""
        from zeroconf import ServiceInfo  # noqa: PLC0415 - 85 ms that a node without mDNS saves

        usable = [(host, port) for host, port in self.addresses if host in interfaces]
        if not usable or not self.is_published:
            return None
        # One record has one port; a node that listens on several announces the first.
        port = usable[0][1]
        return ServiceInfo(
            SERVICE,
            self.name,
            addresses=[
                ipaddress.ip_address(host).packed
                for host, other_port in usable
                if other_port == port
            ],
            port=port,
            properties={
                b"mesh": mesh_tag(self.mesh_id).encode(),
                b"node": self.node_key.hex()[:16].encode(),
                b"v": VERSION,
                b"name": self.mesh_name.encode(),
            },
            server=f"{self.node_key.hex()[:16]}.local.",
        )


def read(info: ServiceInfo, announcement: Announcement) -> tuple[Address, ...]:
    """Return the addresses in an mDNS record, if it is from another node of this node's network."""
    properties = info.properties
    if properties.get(b"mesh") != mesh_tag(announcement.mesh_id).encode():
        return ()
    if properties.get(b"node") == announcement.node_key.hex()[:16].encode():
        return ()
    return addresses_in(info)


def read_request(info: ServiceInfo, mesh_id: bytes) -> Request | None:
    """Return the request to join in an mDNS record, if it is addressed to the network *mesh_id*."""
    who = text_in(info, b"who")
    addresses = addresses_in(info)
    if info.properties.get(b"wants") != mesh_tag(mesh_id).encode() or not who or not addresses:
        return None
    return Request(who, addresses[0])


def text_in(info: ServiceInfo, key: bytes) -> str:
    """Return the text property *key* of an mDNS record, cut to 64 bytes; empty if it is missing."""
    value = info.properties.get(key) or b""
    return value[:_NAME_BYTES_MAX].decode(errors="ignore")


def addresses_in(info: ServiceInfo) -> tuple[Address, ...]:
    """Return the (host, port) addresses in an mDNS record, without link-local IPv6 ones."""
    port = info.port
    if not isinstance(port, int) or not 0 < port < 65_536:
        return ()
    from zeroconf import IPVersion  # noqa: PLC0415 - see `Announcement.info`

    ips = map(ipaddress.ip_address, info.addresses_by_version(IPVersion.All))
    # A link-local address is useless without its interface, which the record omits.
    hosts = [str(ip) for ip in ips if not (ip.version == 6 and ip.is_link_local)]
    return tuple((host, port) for host in hosts[:ADDRESSES_PER_NAME_MAX])


@define(eq=False)
class Discovery:
    """
    Announces this node by mDNS, and reports the addresses of other members that it finds.

    Attributes:
        found: Addresses seen, the least recently seen first.
        requests: Requests to join, by mDNS record name, in the same order.
        problem: Why discovery is not working, or None if it is.
    """

    _describe: Callable[[Sequence[str]], Announcement]
    _put: Callable[[Found], Awaitable[None]]
    _log: Callable[[Log], None]
    _own_addresses: Callable[[], tuple[str, ...]] = bindable_addresses
    _missing: Callable[[], Missing] = lambda: Missing(is_alone=True)
    found: OrderedDict[Address, None] = field(factory=OrderedDict)
    requests: OrderedDict[str, Request] = field(factory=OrderedDict)
    problem: str | None = None

    async def run(self) -> None:
        """Run mDNS discovery until cancelled, restarting after failures and address changes."""
        backoff = Backoff()
        while True:
            started_s = trio.current_time()
            try:
                await self._session()
            except Exception as error:  # noqa: BLE001 - mDNS may not end a node
                self.problem = f"{type(error).__name__}: {error}"
                self._log(Log("warning", "mdns.failed", (("reason", self.problem),)))
                if trio.current_time() - started_s > RETRY_S_MAX:
                    backoff.reset()
                await trio.sleep(backoff.pause(trio.current_time(), RETRY_S_MIN, RETRY_S_MAX))

    async def _session(self) -> None:
        """Announce this node and look for peers until the machine wakes or changes address."""
        own = await trio.to_thread.run_sync(self._own_addresses)
        announcement = self._describe(own)
        interfaces = await trio.to_thread.run_sync(announcement.interfaces, own)
        if not interfaces:
            self.problem = "this machine has no network"
            await self._until_changed(own)
            return
        responders = await trio.to_thread.run_sync(_open_families, interfaces)
        self.problem = None
        failures: list[Exception] = []

        async def guarded(task: Callable[[], Awaitable[None]]) -> None:
            # Collect errors here: in a group with `Cancelled`, one would escape a node's shutdown.
            try:
                await task()
            except Exception as error:  # noqa: BLE001 - raised again below
                failures.append(error)
                nursery.cancel_scope.cancel()

        try:
            async with trio.open_nursery() as nursery:
                for zeroconf in responders:
                    for task in (
                        partial(self._browse, zeroconf, announcement),
                        partial(_register, zeroconf, announcement.info(interfaces)),
                        partial(self._keep_asking, zeroconf, announcement.mesh_id),
                    ):
                        nursery.start_soon(guarded, task)
                await guarded(lambda: self._until_changed(own))
                nursery.cancel_scope.cancel()
        finally:
            with trio.move_on_after(CLOSE_S_MAX, shield=True):
                await trio.to_thread.run_sync(_close, responders, abandon_on_cancel=True)
        if failures:
            raise failures[0]

    async def _until_changed(self, own: tuple[str, ...]) -> None:
        while True:
            # The monotonic clock stops while the machine sleeps.
            before_s = time.time()
            await trio.sleep(POLL_S)
            if time.time() - before_s > ASLEEP_S_MIN:
                return
            now = await trio.to_thread.run_sync(self._own_addresses)
            if now != own:
                self._log(Log("info", "mdns.addresses_changed", (("addresses", now),)))
                return

    async def _keep_asking(self, zeroconf: Zeroconf, mesh_id: bytes) -> None:
        """Ask for the missing members, with a backoff that restarts when another goes missing."""
        backoff = Backoff()
        asked = set[str]()
        while True:
            await trio.sleep(backoff.pause(trio.current_time(), ASK_S_MIN, ASK_S_MAX))
            names = self._missing().names(mesh_id)
            if names:
                _ask(zeroconf, names)
            is_repeated = bool(names) and names <= asked
            if not is_repeated:
                backoff.reset()
            asked = names

    async def _browse(self, zeroconf: Zeroconf, announcement: Announcement) -> None:
        send, receive = trio.open_memory_channel[str](NAMES_WAITING_MAX)
        token = trio.lowlevel.current_trio_token()

        def notice(name: str) -> None:
            # In a flood some names are dropped; they will be announced again.
            try:
                send.send_nowait(name)
            except trio.WouldBlock, trio.BrokenResourceError, trio.ClosedResourceError:
                return

        def on_change(name: str, callback: Callable[[str], None]) -> None:
            try:
                token.run_sync_soon(callback, name)
            except trio.RunFinishedError:
                return

        browser = await trio.to_thread.run_sync(
            _browser,
            zeroconf,
            partial(on_change, callback=notice),
            partial(on_change, callback=self._on_removed),
        )
        try:
            async with trio.open_nursery() as nursery:
                for _ in range(RESOLVERS):
                    nursery.start_soon(self._resolve, zeroconf, announcement, receive.clone())
        finally:
            receive.close()
            with trio.move_on_after(CLOSE_S_MAX, shield=True):
                await trio.to_thread.run_sync(browser.cancel, abandon_on_cancel=True)

    async def _resolve(
        self,
        zeroconf: Zeroconf,
        announcement: Announcement,
        names: trio.MemoryReceiveChannel[str],
    ) -> None:
        with names:
            async for name in names:
                info = await trio.to_thread.run_sync(
                    _details, zeroconf, name, abandon_on_cancel=True
                )
                if info is None:
                    continue
                for address in read(info, announcement):
                    await self._report(address)
                if (request := read_request(info, announcement.mesh_id)) is not None:
                    self._record_request(name, request)

    def _record_request(self, name: str, request: Request) -> None:
        if self.requests.pop(name, None) is None:
            fields = (("name", request.name), ("address", request.address))
            self._log(Log("info", "join.requested", fields))
        self.requests[name] = request
        if len(self.requests) > REQUESTS_MAX:
            self.requests.popitem(last=False)

    def _on_removed(self, name: str) -> None:
        """Forget a machine's request to join when its mDNS record is withdrawn."""
        self.requests.pop(name, None)

    async def _report(self, address: Address) -> None:
        self.found.pop(address, None)
        self.found[address] = None
        if len(self.found) > FOUND_MAX:
            self.found.popitem(last=False)
        await self._put(Found(address, MDNS))


def open_on(interfaces: Sequence[str]) -> Zeroconf:
    from zeroconf import IPVersion, Zeroconf  # noqa: PLC0415 - see `Announcement.info`

    # Otherwise its warnings about other programs' records would go to standard error.
    logging.getLogger("zeroconf").addHandler(logging.NullHandler())
    logging.getLogger("zeroconf").propagate = False
    family = IPVersion.V6Only if ":" in interfaces[0] else IPVersion.V4Only
    return Zeroconf(interfaces=list(interfaces), ip_version=family)


def _open_families(interfaces: Sequence[str]) -> list[Zeroconf]:
    """Open zeroconf for each address family that works. Not every system has dual-stack sockets."""
    opened = []
    errors = []
    for hosts in by_family(interfaces):
        try:
            opened.append(open_on(hosts))
        except (OSError, RuntimeError) as error:
            errors.append(error)
    if not opened:
        raise errors[0]
    return opened


def _ask(zeroconf: Zeroconf, names: Collection[str]) -> None:
    """Send one query without blocking. The browser receives the answers."""
    from zeroconf import DNSOutgoing, DNSQuestion  # type: ignore[attr-defined]  # noqa: PLC0415

    # It lists no known answers: a member with a new port has its old name, and would stay silent.
    query = DNSOutgoing(0)
    for name in random.sample(sorted(names), min(len(names), QUESTIONS_MAX)):
        query.add_question(DNSQuestion(name, _PTR if name == SERVICE else _SRV, _IN))
    zeroconf.send(query)


def _browser(
    zeroconf: Zeroconf, on_change: Callable[[str], None], on_removal: Callable[[str], None]
) -> ServiceBrowser:
    from zeroconf import ServiceBrowser, ServiceStateChange  # noqa: PLC0415 - as above

    def handler(name: str, state_change: ServiceStateChange, **_: Any) -> None:
        (on_removal if state_change is ServiceStateChange.Removed else on_change)(name)

    return ServiceBrowser(zeroconf, SERVICE, handlers=[handler])


def _details(zeroconf: Zeroconf, name: str) -> ServiceInfo | None:
    try:
        return zeroconf.get_service_info(SERVICE, name, RESOLVE_MS_MAX)
    except Exception:  # noqa: BLE001 - somebody's malformed name; ours is not affected
        return None


def _close(responders: Sequence[Zeroconf]) -> None:
    # The goodbye fails if the network is gone, but the sockets are still closed.
    for zeroconf in responders:
        with contextlib.suppress(OSError):
            zeroconf.close()


async def _register(zeroconf: Zeroconf, info: ServiceInfo | None) -> None:
    if info is None:
        return

    def register() -> None:
        # The name contains the node's key and is unique. Probing for conflicts would only reject a
        # restarted node whose old record is still cached somewhere.
        zeroconf.register_service(info, cooperating_responders=True)

    await trio.to_thread.run_sync(register, abandon_on_cancel=True)
