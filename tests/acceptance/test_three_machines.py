"""Three machines on one switch join, work while disconnected, and converge on reconnection."""

from __future__ import annotations

import time
from collections.abc import Callable

import pytest

from tests.acceptance import random_writes
from tests.acceptance.conftest import Networks
from tests.acceptance.joining import HEAL_S_MAX, form_mesh, wait_linked
from tests.acceptance.machine import describe, wait_equal
from tests.acceptance.netns import Host
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.netns, pytest.mark.timeout(180)]

DETECT_S_MAX = 10.0
#: Long enough for every node's redial backoff to reach its maximum.
LONG_CUT_S = 15.0


def connected(host: Host) -> int:
    return sum(1 for peer in host.status()["peers"] if peer["state"] == "connected")


def partition_and_heal(
    hosts: list[Host],
    *,
    cut: Callable[[Host], None],
    heal: Callable[[Host], None],
    cut_s: float,
    seed: int,
) -> None:
    form_mesh(hosts)
    base = random_writes.Base.make(hosts[0])
    wait_equal(hosts, within_s=HEAL_S_MAX)
    for host in hosts:
        cut(host)
    began_s = time.monotonic()
    # Write at once, before any node has noticed the cut.
    sides = random_writes.write_concurrently(hosts, base, seed=seed)
    print(f"{3 * random_writes.WRITES_PER_SIDE} writes in {time.monotonic() - began_s:.1f} s")
    assert all(side.acknowledged >= random_writes.WRITES_PER_SIDE for side in sides)
    wait_until(
        lambda: not any(map(connected, hosts)),
        "the cut is noticed",
        within_s=DETECT_S_MAX,
        details=lambda: describe(hosts),
    )
    print(f"cut noticed after {time.monotonic() - began_s:.1f} s")
    assert len({host.status()["state_hash"] for host in hosts}) == len(hosts)
    time.sleep(max(0.0, cut_s - (time.monotonic() - began_s)))
    lasted_s = time.monotonic() - began_s
    for host in hosts:
        heal(host)
    healed_s = wait_equal(hosts, within_s=HEAL_S_MAX)
    print(f"cut for {lasted_s:.1f} s, equal {healed_s:.2f} s after the heal")
    for host in hosts:
        random_writes.check_all(host, base, sides)
    assert len({host.status()["worknodes"] for host in hosts}) == 1
    # The command gives the same answer as the operation.
    history = hosts[1].mesh("history", base.nodes[0], "--limit", "10000")
    assert history == hosts[2].call("history", node=base.nodes[0], limit=10_000)
    wait_linked(hosts)


def test_links_down_then_up_lose_nothing(network: Networks) -> None:
    partition_and_heal(network("abc"), cut=Host.unplug, heal=Host.plug_in, cut_s=0.0, seed=1)


def test_silent_partition_loses_nothing(network: Networks) -> None:
    partition_and_heal(network("abc"), cut=Host.drop, heal=Host.pass_all, cut_s=LONG_CUT_S, seed=2)
