"""Two machines, as network namespaces on a bridge: discovery, and links that are cut silently."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
TAG = f"{os.getpid() % 10_000}"
BRIDGE = f"wnbr{TAG}"
HOSTS = {f"wna{TAG}": "10.78.0.1", f"wnb{TAG}": "10.78.0.2"}

pytestmark = [pytest.mark.full, pytest.mark.netns]

#: It runs until it is killed: a machine that has found the other may not have been found yet.
FINDER = """
import sys, trio
from mesh.core.inputs import Found
from mesh.transport.discovery import Announcement, Discovery, Missing
from mesh.transport.interfaces import reachable_at

async def main():
    port = int(sys.argv[1])
    async def put(found):
        print(found.address[0], found.address[1], flush=True)
    def describe(own):
        addresses = reachable_at([("0.0.0.0", port), ("::", port)], own)
        return Announcement(bytes(32), bytes([port % 256]) * 32, addresses)
    def missing():
        print("asking", file=sys.stderr, flush=True)
        members = [bytes([int(other) % 256]) * 32 for other in sys.argv[2:]]
        return Missing(members, is_alone=not members)
    def log(line):
        print(line, file=sys.stderr)
    with trio.fail_after(100):
        await Discovery(describe, put, log, missing=missing).run()

trio.run(main)
"""


def ip(*words: str) -> None:
    subprocess.run(["ip", *words], check=True, capture_output=True)


@pytest.fixture
def hosts() -> Iterator[dict[str, str]]:
    if os.geteuid() != 0 or shutil.which("ip") is None:
        pytest.skip("needs root and iproute2 to make network namespaces")
    created: list[str] = []
    try:
        try:
            ip("netns", "add", BRIDGE)
        except subprocess.CalledProcessError as error:
            pytest.skip(f"no network namespaces here: {error.stderr.decode().strip()}")
        created.append(BRIDGE)
        ip("-n", BRIDGE, "link", "add", "br0", "type", "bridge")
        ip("-n", BRIDGE, "link", "set", "br0", "up")
        for name, address in HOSTS.items():
            ip("netns", "add", name)
            created.append(name)
            pair = ("type", "veth", "peer", "name", "e0", "netns", name)
            ip("-n", BRIDGE, "link", "add", name, *pair)
            ip("-n", name, "link", "set", "lo", "up")
            ip("-n", name, "addr", "add", f"{address}/24", "dev", "e0")
            ip("-n", name, "link", "set", "e0", "up")
            ip("-n", BRIDGE, "link", "set", name, "master", "br0")
            ip("-n", BRIDGE, "link", "set", name, "up")
        yield HOSTS
    finally:
        for name in created:
            subprocess.run(["ip", "netns", "del", name], check=False, capture_output=True)


def inside(host: str, script: str, *arguments: str) -> subprocess.Popen[str]:
    return subprocess.Popen(
        ["ip", "netns", "exec", host, sys.executable, "-c", script, *arguments],
        env={**os.environ, "PYTHONPATH": str(ROOT)},
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )


@contextmanager
def finder(host: str, port: str, *wanted_ports: str) -> Iterator[subprocess.Popen[str]]:
    with inside(host, FINDER, port, *wanted_ports) as process:
        try:
            yield process
        finally:
            process.kill()


def expect(process: subprocess.Popen[str], address: str) -> None:
    """Read a finder's output up to *address*."""
    is_found = f"{address}\n" in process.stdout
    assert is_found, process.stderr.read()


def test_two_machines_find_each_other_without_a_multicast_route(hosts: dict[str, str]) -> None:
    one, other = hosts
    with finder(one, "7001") as first, finder(other, "7002") as second:
        assert first.stdout.readline() == f"{hosts[other]} 7002\n"
        assert second.stdout.readline() == f"{hosts[one]} 7001\n"


def test_address_added_later_is_used_for_discovery(hosts: dict[str, str]) -> None:
    one, other = hosts
    ip("-n", one, "addr", "flush", "dev", "e0")
    with finder(one, "7001") as late, finder(other, "7002") as early:
        assert early.stderr.readline() == "asking\n"
        ip("-n", one, "addr", "add", f"{hosts[one]}/24", "dev", "e0")
        assert late.stdout.readline() == f"{hosts[other]} 7002\n"
        assert early.stdout.readline() == f"{hosts[one]} 7001\n"


@pytest.mark.parametrize(("address", "port"), [("10.78.0.2", "7258"), ("10.78.0.9", "7002")])
def test_a_machine_that_lost_power_is_found_at_its_new_port_or_address(
    hosts: dict[str, str], address: str, port: str
) -> None:
    one, other = hosts
    with finder(one, "7001", "7002") as watching:
        with finder(other, "7002"):
            expect(watching, f"{hosts[other]} 7002")
        ip("-n", other, "-4", "addr", "flush", "dev", "e0")
        ip("-n", other, "addr", "add", f"{address}/24", "dev", "e0")
        # Ports that are 256 apart give the same key.
        with finder(other, port):
            expect(watching, f"{address} {port}")


@pytest.mark.parametrize("wanted", [(), ("7002",)], ids=["any member", "by name"])
def test_machines_that_start_during_an_outage_meet_after_it(
    hosts: dict[str, str], wanted: tuple[str, ...]
) -> None:
    one, other = hosts
    ip("-n", BRIDGE, "link", "set", one, "nomaster")
    # The second asks only for an absent machine.
    with finder(one, "7001", *wanted) as asking, finder(other, "7002", "7003") as answering:
        for process in (asking, answering):
            # The third question comes after 16 s, when zeroconf has stopped asking.
            assert [process.stderr.readline() for _ in range(3)] == ["asking\n"] * 3
        ip("-n", BRIDGE, "link", "set", one, "master", "br0")
        assert asking.stdout.readline() == f"{hosts[other]} 7002\n"


def test_a_container_bridge_does_not_end_discovery_on_an_ipv6_network(
    hosts: dict[str, str],
) -> None:
    for number, host in enumerate(hosts, 1):
        ip("-n", host, "-4", "addr", "flush", "dev", "e0")
        ip("-n", host, "link", "add", "docker0", "up", "type", "bridge")
        ip("-n", host, "addr", "add", "172.17.0.1/16", "dev", "docker0")
        # The kernel checks it for duplicates while the programs start.
        ip("-n", host, "addr", "add", f"fd78::{number}/64", "dev", "e0")
    one, other = hosts
    with finder(one, "7001") as first, finder(other, "7002") as second:
        expect(first, "fd78::2 7002")
        expect(second, "fd78::1 7001")
