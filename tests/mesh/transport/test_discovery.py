"""mDNS discovery on real loopback; record parsing and interface selection without a network."""

from __future__ import annotations

import socket
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from attrs import define, field
from zeroconf import DNSOutgoing, ServiceInfo

from mesh.core.effects import Log
from mesh.core.inputs import Address, Found
from mesh.node import parts
from mesh.transport import discovery
from mesh.transport.discovery import SERVICE, Announcement, Discovery, Missing, mesh_tag, read
from tests.mesh.features.members import mesh_of
from tests.waiting import until

MESH = bytes(range(32))


@define(eq=False)
class Finder:
    """One node's discovery, with what it found."""

    key: bytes
    port: int
    mesh_id: bytes = MESH
    own: tuple[str, ...] = ("127.0.0.1",)
    found: list[Found] = field(factory=list)
    lines: list[Log] = field(factory=list)
    heard: trio.Event = field(factory=trio.Event)
    missing: Missing = field(factory=Missing)

    def describe(self, own: Sequence[str]) -> Announcement:
        return Announcement(self.mesh_id, self.key, (("127.0.0.1", self.port),))

    async def put(self, item: Found) -> None:
        self.found.append(item)
        self.heard.set()

    def discovery(self) -> Discovery:
        return Discovery(
            self.describe, self.put, self.lines.append, lambda: self.own, lambda: self.missing
        )


async def test_two_nodes_of_a_mesh_find_each_other_on_loopback() -> None:
    a, b = Finder(b"a" * 32, 7001), Finder(b"b" * 32, 7002)
    stranger = Finder(b"c" * 32, 7003, mesh_id=b"other" * 6 + b"xx")
    async with trio.open_nursery() as nursery:
        for finder in (a, b, stranger):
            nursery.start_soon(finder.discovery().run)
        with trio.fail_after(60):
            await a.heard.wait()
            await b.heard.wait()
        await trio.sleep(0.3)
        nursery.cancel_scope.cancel()
    assert {f.address for f in a.found} == {("127.0.0.1", 7002)}
    assert {f.address for f in b.found} == {("127.0.0.1", 7001)}
    assert stranger.found == []
    assert a.found[0].source == "mdns"
    assert a.lines == b.lines == []


async def test_failures_are_logged_and_retried_with_backoff(
    autojump_clock: object, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def inline(function: object, *args: object, **_: object) -> object:
        await trio.lowlevel.checkpoint()
        return function(*args)

    def refuse(interfaces: object) -> None:
        raise OSError(19, "No such device")

    monkeypatch.setattr(discovery, "open_on", refuse)
    monkeypatch.setattr(trio.to_thread, "run_sync", inline)
    finder = Finder(b"a" * 32, 7001)
    running = finder.discovery()
    with trio.move_on_after(300):
        await running.run()
    assert 6 <= len(finder.lines) <= 12
    assert "No such device" in (running.problem or "")


@define
class Silent:
    """A zeroconf that gets no answers. It records its sessions, and its queries by time."""

    opened: list[tuple[str, ...]] = field(factory=list)
    queries: dict[float, DNSOutgoing] = field(factory=dict)

    def open(self, interfaces: tuple[str, ...]) -> Silent:
        self.opened.append(interfaces)
        return self

    def send(self, query: DNSOutgoing) -> None:
        self.queries[trio.current_time()] = query

    def close(self, *_: object, **__: object) -> None:
        pass

    cancel = register_service = close


@pytest.fixture
def silent(autojump_clock: object, monkeypatch: pytest.MonkeyPatch) -> Silent:
    async def inline(function: object, *args: object, **_: object) -> object:
        await trio.lowlevel.checkpoint()
        return function(*args)

    zeroconf = Silent()
    monkeypatch.setattr(discovery, "open_on", zeroconf.open)
    monkeypatch.setattr(discovery, "_browser", lambda *_: zeroconf)
    monkeypatch.setattr(trio.to_thread, "run_sync", inline)
    return zeroconf


async def test_a_node_asks_with_backoff_only_while_members_are_missing(
    autojump_clock: object, silent: Silent, nursery: trio.Nursery
) -> None:
    finder = Finder(b"a" * 32, 7001, missing=Missing([b"b" * 32]))
    nursery.start_soon(finder.discovery().run)
    await trio.sleep(100)
    finder.missing = Missing()
    await trio.sleep(100)
    assert list(silent.queries) == [4, 8, 16, 32, 62, 92]
    (question,) = silent.queries[92].questions
    assert question.name == Announcement(MESH, b"b" * 32, ()).name
    finder.missing = Missing([bytes([number]) * 32 for number in range(200)])
    await trio.sleep(discovery.ASK_S_MIN)
    assert len(silent.queries[202].packets()) == 1


async def test_waking_starts_a_new_session(
    autojump_clock: object, silent: Silent, nursery: trio.Nursery, monkeypatch: pytest.MonkeyPatch
) -> None:
    nursery.start_soon(Finder(b"a" * 32, 7001).discovery().run)
    await trio.sleep(9)
    woken_s = time.time() + 3_600
    monkeypatch.setattr(discovery, "time", SimpleNamespace(time=lambda: woken_s))
    await trio.sleep(10)
    assert len(silent.opened) == 2


async def test_a_node_misses_the_peers_that_it_cannot_reach(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        missing = partial(parts._missing, mesh.anna.node._parts.driver.engine)
        assert not missing().names(MESH)
        ben, _ = await mesh.join("ben"), await mesh.join("carl")
        assert not missing().names(MESH)
        await mesh.close("ben")
        await until(lambda: missing() == Missing([ben.node.node_key]))
        await mesh.close("carl")
        await until(lambda: missing().is_alone)


async def test_new_addresses_start_a_new_session(autojump_clock: object, silent: Silent) -> None:
    opened = silent.opened
    finder = Finder(b"a" * 32, 7001)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(finder.discovery().run)
        await trio.sleep(10)
        assert opened == [("127.0.0.1",)]
        finder.own = ()
        await trio.sleep(10)
        assert len(opened) == 1
        finder.own = ("127.0.0.1", "127.0.0.2")
        await trio.sleep(10)
        assert opened[1:] == [("127.0.0.1", "127.0.0.2")]
        nursery.cancel_scope.cancel()


OURS = Announcement(MESH, b"a" * 32, (("10.0.0.1", 7000),))


def record(**changes: object) -> ServiceInfo:
    properties = {b"mesh": mesh_tag(MESH).encode(), b"node": b"bb" * 8, b"v": b"1"}
    fields = {"port": 7002, "addresses": [socket.inet_aton("10.0.0.2")], "properties": properties}
    return ServiceInfo(SERVICE, f"x.{SERVICE}", **(fields | changes))


def test_a_record_of_the_same_mesh_is_read() -> None:
    assert read(record(), OURS) == (("10.0.0.2", 7002),)
    other = record(addresses=[socket.inet_pton(socket.AF_INET6, "fd00::2")])
    assert read(other, OURS) == (("fd00::2", 7002),)


@pytest.mark.parametrize(
    "changes",
    [
        {"properties": {}},
        {"properties": {b"mesh": b"\xff"}},
        {"properties": {b"mesh": mesh_tag(b"other" * 6 + b"xx").encode()}},
        {
            "properties": {
                b"mesh": mesh_tag(MESH).encode(),
                b"node": (b"a" * 32).hex()[:16].encode(),
            }
        },
        {"port": 0},
        {"port": None},
        {"addresses": []},
        {"addresses": [socket.inet_pton(socket.AF_INET6, "fe80::1")]},
    ],
)
def test_other_records_are_not_read(changes: dict[str, object]) -> None:
    assert read(record(**changes), OURS) == ()


def test_one_name_cannot_bring_many_addresses() -> None:
    many = [socket.inet_aton(f"10.0.1.{n}") for n in range(200)]
    assert len(read(record(addresses=many), OURS)) == discovery.ADDRESSES_PER_NAME_MAX


async def test_found_addresses_are_bounded() -> None:
    finder = Finder(b"a" * 32, 1)
    running = finder.discovery()
    for port in range(1, 1000):
        await running._report(("10.0.0.1", port))
    assert len(running.found) == discovery.FOUND_MAX
    assert ("10.0.0.1", 999) in running.found


@pytest.mark.parametrize(
    ("bound", "spoken"),
    [
        ((("127.0.0.1", 1),), ("127.0.0.1",)),
        ((("10.0.0.5", 1),), ("10.0.0.5",)),
        ((("10.0.0.5", 1), ("127.0.0.1", 1)), ("10.0.0.5",)),
    ],
)
def test_loopback_is_announced_only_by_a_loopback_only_node(
    bound: tuple[Address, ...], spoken: tuple[str, ...]
) -> None:
    announcement = Announcement(MESH, b"a" * 32, bound)
    assert announcement.interfaces(("10.0.0.5", "127.0.0.1")) == spoken


def test_ipv6_is_used_when_there_is_no_other_network() -> None:
    announcement = Announcement(MESH, b"a" * 32, (("fd00::5", 1),))
    assert announcement.interfaces(("fd00::5", "127.0.0.1", "::1")) == ("fd00::5",)
    assert announcement.interfaces(("fd00::5", "10.0.0.5")) == ("10.0.0.5",)
    info = announcement.info(("fd00::5",))
    assert info is not None and info.parsed_addresses() == ["fd00::5"]


def test_a_lost_address_is_not_announced() -> None:
    assert OURS.info(("10.9.9.9",)) is None
    info = OURS.info(("10.0.0.1",))
    assert info is not None
    assert info.parsed_addresses() == ["10.0.0.1"]
    assert MESH.hex() not in str(info.properties)
