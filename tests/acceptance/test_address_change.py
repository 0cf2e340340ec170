"""Rediscovery of a machine that rejoins the network with a new address."""

from __future__ import annotations

import time

import pytest

from capability.ticket import decode_ticket
from tests.acceptance.conftest import Networks
from tests.acceptance.machine import describe, wait_equal
from tests.acceptance.netns import INTERFACE, NETWORK, run
from tests.waiting import wait_until

pytestmark = [pytest.mark.full, pytest.mark.netns]

NEW_ADDRESS = f"{NETWORK}.200"
MOVE_S_MAX = 20.0
#: Longer than the keepalive timeout.
AWAY_S = 6.0


@pytest.mark.parametrize("away_s", [0.0, AWAY_S], ids=["at once", "after a while"])
def test_a_machine_with_a_new_address_is_found_again(network: Networks, away_s: float) -> None:
    """The interface goes down and returns with another address, while both sides write."""
    a, b = network("ab")
    a.mesh("init", "--name", "a")
    a.up()
    b.mesh("join", a.mesh("invite")["ticket"], "--name", "b")
    device = ("dev", INTERFACE)
    if away_s:
        b.unplug()
    run("ip", "-n", b.namespace, "addr", "del", f"{b.address}/24", *device)
    a.call("create", title="while b moved")
    b.call("create", title="by b, moving")
    if away_s:
        time.sleep(away_s)
        assert [peer["state"] for peer in a.status()["peers"]] != ["connected"], describe([a, b])
    run("ip", "-n", b.namespace, "addr", "add", f"{NEW_ADDRESS}/24", *device)
    if away_s:
        b.plug_in()
    took_s = wait_equal([a, b], within_s=MOVE_S_MAX)
    print(f"equal {took_s:.2f} s after the move")
    assert {row["title"] for row in a.call("list")} == {"while b moved", "by b, moving"}
    # Either `a` finds `b` by mDNS, or `b` dials `a`.
    wait_until(
        lambda: [peer["state"] for peer in a.status()["peers"]] == ["connected"],
        "linked",
        within_s=MOVE_S_MAX,
        details=lambda: describe([a, b]),
    )
    named = {host for host, _ in decode_ticket(b.mesh("invite")["ticket"]).addresses}
    assert named == {NEW_ADDRESS, a.address}
    assert b.status()["advertised"] == [f"{NEW_ADDRESS}:7340"]
