"""This machine's addresses, most likely reachable first. The only user of `ifaddr`."""

from __future__ import annotations

import ipaddress
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import ifaddr

from mesh.core.inputs import Address
from mesh.transport.tcp import is_loopback

#: Linux's routing tables. Other systems fall back on the order of the interfaces.
_ROUTES: Final = (Path("/proc/net/route"), Path("/proc/net/ipv6_route"))
_INTERFACES: Final = Path("/sys/class/net")
#: Bridges for containers and virtual machines, which have the same addresses on every host.
_BRIDGE_NAMES: Final = ("docker", "br-", "virbr", "veth", "cni", "podman", "lxc", "bridge", "vmnet")


def own_addresses() -> tuple[str, ...]:
    """
    Return the addresses that this machine can advertise, and its loopback addresses.

    Interfaces with a default route come first, and container bridges last. For each interface, one
    address of each family precedes its other addresses. Link-local addresses (`fe80::`) are
    omitted. Cost: a few ms, with no DNS lookups.
    """
    routed = _with_default_route()
    ranked: list[tuple[tuple[int, int, int], str]] = []
    for position, adapter in enumerate(ifaddr.get_adapters()):
        priority = 0 if adapter.name in routed else 2 if _is_bridge(adapter.name) else 1
        seen = {True: 0, False: 0}
        for ip in adapter.ips:
            host = ip.ip if isinstance(ip.ip, str) else ip.ip[0]
            if ipaddress.ip_address(host).is_link_local and ":" in host:
                continue
            ranked.append(((priority, seen[ip.is_IPv4], position), host))
            seen[ip.is_IPv4] += 1
    # The sort is stable, so ties keep the system's order.
    return tuple(dict.fromkeys(host for _, host in sorted(ranked, key=lambda item: item[0])))


def bindable_addresses() -> tuple[str, ...]:
    """Return `own_addresses` without the IPv6 ones that are still being checked for duplicates."""
    return tuple(host for host in own_addresses() if ":" not in host or _can_bind(host))


def _can_bind(host: str) -> bool:
    try:
        with socket.socket(socket.AF_INET6, socket.SOCK_DGRAM) as probe:
            probe.bind((host, 0))
    except OSError:
        return False
    return True


def one_family_each(hosts: Sequence[str]) -> tuple[str, ...]:
    """Return the local *hosts* without the IPv6 addresses of interfaces that also have IPv4."""
    interface_of = {
        ip.ip if isinstance(ip.ip, str) else ip.ip[0]: adapter.name
        for adapter in ifaddr.get_adapters()
        for ip in adapter.ips
    }
    with_ipv4 = {interface_of.get(host) for host in hosts if ":" not in host}
    return tuple(
        host for host in hosts if ":" not in host or interface_of.get(host) not in with_ipv4
    )


def by_family(hosts: Sequence[str]) -> list[tuple[str, ...]]:
    """Split *hosts* into IPv4 and IPv6 addresses, beginning with the family of the first."""
    families: dict[bool, list[str]] = {}
    for host in hosts:
        families.setdefault(":" in host, []).append(host)
    return [tuple(family) for family in families.values()]


def _with_default_route() -> frozenset[str]:
    names = set()
    for path in _ROUTES:
        try:
            rows = [line.split() for line in path.read_text().splitlines()]
        except OSError:
            continue
        # IPv4: name, destination, …, mask in the eighth. IPv6: destination, its length, …, name.
        names |= {row[0] for row in rows if row[1:2] == ["00000000"] and row[7:8] == ["00000000"]}
        names |= {row[-1] for row in rows if row[:2] == ["0" * 32, "00"]}
    return frozenset(names - {"lo"})


def _is_bridge(name: str) -> bool:
    return name.startswith(_BRIDGE_NAMES) or (_INTERFACES / name / "bridge").exists()


def reachable_at(bound: Sequence[Address], own: Sequence[str]) -> tuple[Address, ...]:
    """
    Return the addresses at which peers can reach the listening sockets *bound*.

    A wildcard socket is reachable at each of the machine's addresses (*own*) in its family, in that
    order. Its loopback address is included only if there are no others.
    """
    specific = [(host, port) for host, port in bound if not _is_wildcard(host)]
    wildcards = [(host, port) for host, port in bound if _is_wildcard(host)]
    expanded = [
        (name, port)
        for name in own
        for host, port in wildcards
        if (":" in name) == (":" in host) and not is_loopback(name)
    ]
    if wildcards and not expanded:
        host, port = wildcards[0]
        expanded = [("::1" if ":" in host else "127.0.0.1", port)]
    return tuple(dict.fromkeys((*specific, *expanded)))


def _is_wildcard(host: str) -> bool:
    return host in {"0.0.0.0", "::"}  # noqa: S104 - compared with, not bound to


def nearest_first(addresses: Sequence[Address], host: str) -> tuple[Address, ...]:
    """Sort *addresses* so that those on *host*, which a peer has already reached, come first."""
    return tuple(sorted(addresses, key=lambda address: address[0] != host))
