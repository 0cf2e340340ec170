"""Common failures give a one-line error, a hint and the right exit code, and lose no data."""

from __future__ import annotations

import time
from pathlib import Path
from typing import Any

import pytest

from mesh.node.clock import OFFSET_VARIABLE
from tests.acceptance.conftest import Machines
from tests.acceptance.machine import Machine, describe, wait_equal
from tests.ports import free_address
from tests.waiting import wait_until

pytestmark = pytest.mark.full

LOOPBACK = ("--listen", "127.0.0.1:0", "--no-mdns")
HOUR_MS = 3_600_000
SKEW_S_MAX = 60


def founded(machine: Machine, listen: str = "127.0.0.1:0") -> Machine:
    """Create a mesh with one running node and one task."""
    machine.mesh("init", "--name", machine.name)
    machine.mesh("up", "--listen", listen, "--no-mdns")
    machine.call("create", title="first")
    return machine


def joined(machine: Machine, ticket: str) -> Machine:
    machine.mesh("join", ticket, "--name", machine.name, *LOOPBACK)
    return machine


def ticket_of(machine: Machine, **options: str) -> str:
    flags = [word for name, value in options.items() for word in (f"--{name}", value)]
    ticket: str = machine.mesh("invite", *flags)["ticket"]
    return ticket


def state_of(machine: Machine) -> tuple[Any, ...]:
    status = machine.status()
    return status["state_hash"], status["worknodes"], status["writing"], status["blocked"]


def peer_rows(machine: Machine, key: str) -> list[Any]:
    return [peer.get(key) for peer in machine.status()["peers"]]


def test_a_second_process_on_a_home_is_refused(machine: Machines) -> None:
    a = founded(machine("a"))
    before = state_of(a)
    outcome = a.attempt("up", *LOOPBACK)
    assert (outcome.code, outcome.error["code"]) == (4, "home_in_use")
    assert str(a.process) in outcome.error["message"]
    assert state_of(a) == before
    a.call("create", title="it still writes")


def test_busy_port_is_reported(machine: Machines) -> None:
    a, b = founded(machine("a")), machine("b")
    b.mesh("init", "--name", "b")
    address = a.status()["listen"][0]
    outcome = b.attempt("up", "--listen", address, "--no-mdns")
    assert (outcome.code, outcome.error["code"]) == (1, "address_in_use")
    assert address in outcome.error["message"]
    assert "--listen" in outcome.error["hint"]
    assert b.process is None
    # The failed start leaves nothing that blocks the next one.
    b.mesh("up", *LOOPBACK)


def test_a_wrong_ticket_changes_nothing(machine: Machines) -> None:
    a, b = founded(machine("a")), machine("b")
    ticket = ticket_of(a)
    middle = len(ticket) // 2
    mistyped = ticket[:middle] + ("a" if ticket[middle] != "a" else "b") + ticket[middle + 1 :]
    for wrong in (mistyped, ticket[:-8], "not-a-ticket"):
        outcome = b.attempt("join", wrong, *LOOPBACK)
        assert (outcome.code, outcome.error["code"]) == (2, "usage")
        assert ticket not in outcome.err
        assert not b.path.exists()
    joined(b, ticket)
    wait_equal([a, b], within_s=5)


def test_a_used_ticket_admits_nobody_else(machine: Machines) -> None:
    a = founded(machine("a"))
    ticket = ticket_of(a)
    b, c = joined(machine("b"), ticket), machine("c")
    before = state_of(a)
    outcome = c.attempt("join", ticket, *LOOPBACK)
    assert (outcome.code, outcome.error["code"]) == (6, "denied")
    assert "mesh invite" in outcome.error["hint"]
    assert c.process is None
    assert state_of(a) == before == state_of(b)
    joined(c, ticket_of(a))
    c.call("create", title="from c")
    wait_equal([a, b, c], within_s=10)


def test_an_expired_ticket_is_refused_before_anything_is_sent(machine: Machines) -> None:
    a, b = founded(machine("a")), machine("b")
    ticket = ticket_of(a, ttl="1s")
    time.sleep(1.1)
    outcome = b.attempt("join", ticket, *LOOPBACK)
    assert (outcome.code, outcome.error["code"]) == (5, "precondition")
    assert "expired" in outcome.error["message"] and "clock" in outcome.error["hint"]
    assert not b.path.exists()


def test_peer_of_another_mesh_is_rejected(machine: Machines) -> None:
    a, b = founded(machine("a")), founded(machine("b"))
    before = state_of(a), state_of(b)
    address = a.status()["listen"][0]
    b.down()
    outcome = b.attempt("join", ticket_of(a), *LOOPBACK)
    assert (outcome.code, outcome.error["code"]) == (4, "conflict")
    assert "--home" in outcome.error["hint"]

    b.mesh("up", *LOOPBACK, "--peer", address)
    wait_until(
        lambda: any("another mesh" in dial["last_error"] for dial in b.status()["dials"]),
        "the address is named with the reason",
        within_s=5,
        details=lambda: describe([b]),
    )
    assert [dial["address"] for dial in b.status()["dials"]] == [address]
    assert "connected" not in peer_rows(b, "state")
    findings = b.attempt("doctor")
    assert findings.code == 1
    (found,) = [row for row in findings.document["data"] if row["check"] == "address"]
    assert not found["ok"] and address in found["found"] and found["remedy"]
    assert address in b.text("status")
    assert (state_of(a), state_of(b)) == before


def test_unreachable_peer_is_retried_until_it_connects(machine: Machines) -> None:
    address = free_address()
    a, b = founded(machine("a"), address), machine("b")
    ticket = ticket_of(a)
    a.down()
    outcome = b.attempt("join", ticket, "--timeout", "1.5", *LOOPBACK)
    assert (outcome.code, outcome.error["code"]) == (7, "unavailable")
    assert outcome.error["retryable"]
    assert address in outcome.error["message"] and "refused" in outcome.error["message"]
    outcome = b.attempt("sync", "--wait", "--timeout", "0.3")
    assert (outcome.code, outcome.error["code"]) == (7, "unavailable")
    # The node was left running, and joins without a second command.
    a.mesh("up", "--listen", address, "--no-mdns")
    wait_equal([a, b], within_s=15)
    assert b.call("list")[0]["title"] == "first"


@pytest.mark.parametrize("waits", [True, False], ids=["waits", "hour-later"])
def test_entries_from_a_fast_clock_are_deferred_then_applied(
    machine: Machines, *, waits: bool
) -> None:
    """A clock that is ahead is reported; its writes are stored and applied when due."""
    a = founded(machine("a"))
    b = joined(machine("b"), ticket_of(a))
    before = state_of(a)
    b.down()
    began_s = time.monotonic()
    b.mesh("up", *LOOPBACK, **{OFFSET_VARIABLE: str(HOUR_MS)})
    node = b.call("create", title="from the future")["id"]
    assert b.call("show", node=node)["title"] == "from the future"
    wait_until(lambda: a.status()["parked"] > 0, "parked", details=lambda: describe([a, b]))
    assert state_of(a) == before
    skews = {machine.name: machine.status()["clock"]["skew_ms"] for machine in (a, b)}
    # A measured skew includes the delay of its message, which cannot be longer than this.
    delay_ms = (time.monotonic() - began_s) * 1000
    assert abs(skews["a"] - HOUR_MS) < delay_ms and abs(skews["b"] + HOUR_MS) < delay_ms
    # The other node keeps working normally.
    a.call("create", title="at the right time")
    assert a.status()["parked"] > 0
    (clock,) = [row for row in a.attempt("doctor").document["data"] if row["check"] == "clock"]
    assert not clock["ok"] and clock["remedy"]
    a.down()
    # With a skew just over the limit, the entries become due while the node runs.
    elapsed_s = time.monotonic() - began_s
    behind_ms = round((SKEW_S_MAX + elapsed_s + 4) * 1000) if waits else 0
    if waits:
        b.down()
    a.mesh("up", *LOOPBACK, **{OFFSET_VARIABLE: str(HOUR_MS - behind_ms)})
    wait_until(
        lambda: a.status()["parked"] == 0,
        "drained",
        within_s=60 + 2 * elapsed_s,
        details=lambda: describe([a, b]),
    )
    if waits:
        assert a.call("show", node=node)["title"] == "from the future"
        b.mesh("up", *LOOPBACK, **{OFFSET_VARIABLE: str(HOUR_MS - behind_ms)})
    wait_equal([a, b], within_s=60)
    assert a.call("show", node=node)["title"] == "from the future"
    assert {row["title"] for row in b.call("list")} >= {"first", "at the right time"}


def test_home_without_a_node_gives_a_hint(machine: Machines, tmp_path: Path) -> None:
    nobody = machine("nobody")
    for arguments in (("status",), ("up",), ("create", "x"), ("down",)):
        outcome = nobody.attempt(*arguments)
        assert (outcome.code, outcome.error["code"]) == (3, "no_home")
        assert "mesh init" in outcome.error["hint"]
    assert list(tmp_path.iterdir()) == []
