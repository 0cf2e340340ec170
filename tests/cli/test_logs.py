"""Logs of real nodes can be correlated by link and contain no secrets."""

from __future__ import annotations

import base64
import json
from collections.abc import Callable, Iterator
from typing import Any

from capability.ticket import decode_ticket
from mesh.storage.home import Home
from tests.cli.machine import LOOPBACK_ONLY, Machine


def lines_of(machine: Machine) -> list[dict[str, Any]]:
    return [json.loads(line) for line in (machine.home / "node.log").read_text().splitlines()]


def spellings(secret: bytes) -> Iterator[str]:
    """Yield the text encodings of *secret*, without the ends, which may be truncated."""
    yield secret.hex()[4:-4]
    yield base64.b64encode(secret).decode()[4:-6]
    yield base64.urlsafe_b64encode(secret).decode()[4:-6]
    yield base64.b32encode(secret).decode()[4:-10]
    yield repr(secret)[4:-4]


def test_logs_of_two_nodes_correlate_by_link_and_contain_no_secret(
    running: Machine, machine: Callable[[str], Machine]
) -> None:
    other = machine("two")
    title = "what nobody but members may read"
    running.ok("create", title)
    ticket = running.ok("invite")["ticket"]
    other.ok("join", ticket, *LOOPBACK_ONLY)
    other.wait_for_sync()
    # A reused ticket is refused, so that the logs contain error messages too.
    machine("three").run("join", ticket, *LOOPBACK_ONLY)
    peer = running.ok("status")["peers"][0]
    for member in (other, running):
        member.ok("down")
    logs = [lines_of(member) for member in (running, other)]
    links = [{line["link"] for line in log if line["event"] == "link.opened"} for log in logs]
    assert peer["link"] in links[0] & links[1]
    both = [line for log in logs for line in log]
    assert len({line["mesh"] for line in both}) == 1
    nodes = [{line["node"] for line in log} for log in logs]
    assert [len(node) for node in nodes] == [1, 1] and nodes[0] != nodes[1]
    opened = [line for line in both if line.get("link") == peer["link"]]
    assert {(line["node"], line["peer"]) for line in opened} == {
        (*nodes[0], *nodes[1]),
        (*nodes[1], *nodes[0]),
    }
    assert {line["level"] for line in both} <= {"info", "warning", "error"}
    text = "".join((member.home / "node.log").read_text() for member in (running, other))
    seeds = [Home(member.home).seed() for member in (running, other)]
    secrets = [ticket[8:-8], title]
    for seed in (*seeds, decode_ticket(ticket).seed):
        secrets += spellings(seed)
    assert [secret for secret in secrets if secret.casefold() in text.casefold()] == []
