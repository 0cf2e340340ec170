"""Forming a mesh among the hosts of a network, directly or through a relay."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys

from tests.acceptance.machine import are_equal, describe, seconds_until
from tests.acceptance.netns import Host
from tests.cli.machine import ROOT

JOIN_S_MAX = 20.0
HEAL_S_MAX = 10.0


def start_relay(internet, *options, tls=False):
    """Run one of the example's two commands on the VM, and return the process and its URL."""
    example = ROOT / "examples/relay" / ("README.md" if tls else "mesh-relay.service")
    (command,) = re.findall(r"mesh (relay --listen .*)", example.read_text())
    words = (sys.executable, "-m", "cli", *shlex.split(command), *options)
    process = internet.start(internet.vm, *words, stdout=subprocess.PIPE)
    return process, process.stdout.readline().strip()


def found(host, *options):
    host.mesh("init", "--name", "acme", "--node-name", host.name)
    host.up("--no-mdns", *options)


def join(host, ticket, *options):
    return host.attempt("join", ticket, "--name", host.name, "--no-mdns", *options)


def form_mesh(hosts: list[Host]) -> None:
    """Found a mesh on the first host; the second joins by address, the third by mDNS."""
    first, second, third = hosts
    first.mesh("init", "--name", "acme")
    first.up()
    ticket = first.mesh("invite")["ticket"]
    joined = second.mesh("join", ticket, "--name", second.name)
    assert joined["mesh_id"] == first.status()["mesh_id"]
    ticket = first.mesh("invite", "--no-address")["ticket"]
    joined = third.mesh("join", ticket, "--name", third.name)
    assert joined["mesh_id"] == first.status()["mesh_id"]
    wait_linked(hosts)


def wait_linked(hosts: list[Host], *, within_s: float = JOIN_S_MAX) -> float:
    """Wait until each host is connected to and in sync with all others; return the seconds."""
    return seconds_until(
        lambda: all(linked(host) == len(hosts) - 1 for host in hosts) and are_equal(hosts),
        "all linked",
        within_s=within_s,
        details=lambda: describe(hosts),
    )


def linked(host: Host) -> int:
    peers = host.status()["peers"]
    return sum(1 for peer in peers if peer["state"] == "connected" and peer["in_sync"])
