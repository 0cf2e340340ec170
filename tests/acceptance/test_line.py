"""Relaying in a line topology A-B-C: writes from A reach C without a direct connection."""

from __future__ import annotations

import pytest

from tests.acceptance import random_writes
from tests.acceptance.conftest import Networks
from tests.acceptance.machine import Machine, describe, wait_equal
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.netns]

JOIN_S_MAX = 20.0
PASS_ON_S_MAX = 5.0


def peers_of(machine: Machine) -> set[str]:
    peers = machine.status()["peers"]
    return {peer["name"] for peer in peers if peer["state"] == "connected"}


def test_the_ends_of_a_line_converge(network: Networks) -> None:
    a, b, c = hosts = network("abc")
    # Cut before any node runs, so that the ends are never linked.
    a.drop([c])
    b.mesh("init", "--name", "b")
    b.up()
    for end in (a, c):
        end.mesh("join", b.mesh("invite")["ticket"], "--name", end.name)
    wait_until(lambda: peers_of(b) == {"a", "c"}, "b is linked to both", within_s=JOIN_S_MAX)

    node = a.call("create", title="from one end")["id"]
    took_s = wait_equal(hosts, within_s=PASS_ON_S_MAX)
    assert c.call("show", node=node)["title"] == "from one end"
    c.call("update", node=node, set=[["title", "from the other end"]])
    wait_equal(hosts, within_s=PASS_ON_S_MAX)
    assert a.call("show", node=node)["title"] == "from the other end"
    print(f"from end to end in {took_s:.2f} s")

    base = random_writes.Base.make(b)
    wait_equal(hosts, within_s=PASS_ON_S_MAX)
    b.drop([a, c])
    sides = random_writes.write_concurrently(hosts, base, seed=3)
    b.pass_all()
    healed_s = wait_equal(hosts, within_s=10.0)
    print(f"equal {healed_s:.2f} s after the heal")
    for host in hosts:
        random_writes.check_all(host, base, sides)
    assert peers_of(a) == {"b"} and peers_of(c) == {"b"}, describe(hosts)
