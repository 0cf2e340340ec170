"""Advertised addresses: reachable ones only, the most likely first."""

from __future__ import annotations

from pathlib import Path

import ifaddr
import pytest

from mesh.core.limits import ADDRESSES_MAX
from mesh.transport import interfaces
from mesh.transport.interfaces import nearest_first, own_addresses, reachable_at

BOTH = (("0.0.0.0", 7), ("::", 7))


def adapter(name: str, *hosts: str) -> ifaddr.Adapter:
    ips = [ifaddr.IP((host, 0, 0) if ":" in host else host, 24, name) for host in hosts]
    return ifaddr.Adapter(name, name, ips)


def machine(monkeypatch: pytest.MonkeyPatch, routes: Path, *adapters: ifaddr.Adapter) -> None:
    monkeypatch.setattr(ifaddr, "get_adapters", lambda: adapters)
    monkeypatch.setattr(interfaces, "_ROUTES", (routes, routes.with_name("absent")))


def test_a_wildcard_is_reachable_at_the_own_addresses() -> None:
    own = ("10.0.0.5", "127.0.0.1")
    assert reachable_at([("0.0.0.0", 7)], own) == (("10.0.0.5", 7),)
    assert reachable_at([("0.0.0.0", 7)], ("127.0.0.1",)) == (("127.0.0.1", 7),)
    assert reachable_at([("127.0.0.1", 7), ("0.0.0.0", 8)], own) == (
        ("127.0.0.1", 7),
        ("10.0.0.5", 8),
    )


def test_addresses_of_a_family_without_a_listener_are_omitted() -> None:
    own = ("10.0.0.5", "fd00::5", "127.0.0.1", "::1")
    assert reachable_at(BOTH, own) == (("10.0.0.5", 7), ("fd00::5", 7))
    assert reachable_at(BOTH[:1], own) == (("10.0.0.5", 7),)
    assert reachable_at(BOTH[1:], own) == (("fd00::5", 7),)
    assert reachable_at(BOTH, own[1:]) == (("fd00::5", 7),)
    assert reachable_at(BOTH[1:], ("::1",)) == (("::1", 7),)


def test_default_route_precedes_container_bridges(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """The routed address is advertised however many container bridges precede it."""
    bridges = [adapter(f"br-{n}", f"172.{n}.0.1") for n in range(17, 17 + ADDRESSES_MAX)]
    wired = adapter("eth1", "192.168.1.5", "fe80::1", "2001:db8::5", "2001:db8::6")
    others = [adapter("lo", "127.0.0.1", "::1"), adapter("wg0", "10.9.0.2"), wired]
    routes = tmp_path / "route"
    routes.write_text("Iface Destination\neth1 00000000 010200C0 0003 0 0 0 00000000 0 0 0\n")
    machine(monkeypatch, routes, *bridges, *others)
    hosts = [host for host, _ in reachable_at(BOTH, own_addresses())]
    assert hosts[:4] == ["192.168.1.5", "2001:db8::5", "2001:db8::6", "10.9.0.2"]
    assert hosts[4:] == [f"172.{n}.0.1" for n in range(17, 17 + ADDRESSES_MAX)]
    # Other systems than Linux do not report the default route.
    machine(monkeypatch, tmp_path / "none", *bridges, *others)
    assert {"192.168.1.5", "10.9.0.2"} <= set(own_addresses()[:ADDRESSES_MAX])


def test_address_reachable_by_the_peer_comes_first() -> None:
    addresses = (("10.0.0.5", 7), ("10.9.0.2", 7), ("fd00::5", 7))
    assert nearest_first(addresses, "10.9.0.2") == (addresses[1], addresses[0], addresses[2])
    assert nearest_first(addresses, "127.0.0.1") == addresses


def test_this_machine_has_loopback() -> None:
    assert "127.0.0.1" in own_addresses()
