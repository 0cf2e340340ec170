"""What `invite`, `join`, `up` and `doctor` say when machines cannot reach each other."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from mesh.core.addresses import is_private, ssh_hosts_in
from mesh.core.relays import WEB
from mesh.core.status_texts import NOT_AT_RELAY
from mesh.core.tunnel_problems import explain_tunnel

#: For a machine that reaches no member.
NAT_REMEDY: Final = (
    "if this machine or a member has a public address, run on the other: mesh up --peer HOST:PORT. "
    "If neither has, run `mesh relay --listen :443` on any server, and then here and on a member: "
    "mesh up --relay URL"
)
GENERAL_REMEDY: Final = (
    "start a member and open its port, or repeat this command with --peer HOST:PORT. If this "
    "network allows only web traffic, run `mesh relay --listen :443` on any server, and then mesh "
    "up --relay URL here and on a member"
)
#: The errors of an address at which no node answers, unlike those of a failed handshake.
_SILENCE: Final = (
    "no answer",
    "No route to host",
    "unreachable",
    "timed out",
    "Connection refused",
)


def ticket_warnings(status: Mapping[str, Any], addresses: Sequence[str]) -> Iterator[str]:
    """Yield why a ticket with these *addresses* may work only on this node's own network."""
    for cause, remedy in tunnel_problems(status):
        yield f"no tunnel to {cause}; {remedy}"
    remote = [text for text in addresses if not text.startswith(("127.", "[::1]", "localhost:"))]
    if remote and all(map(is_private, remote)):
        yield (
            f"the ticket has only private addresses, such as {remote[0]}. For a machine on another "
            "network, invite again with --advertise HOST:PORT if this machine has a public "
            "address, or with --peer HOST:PORT if that one has. If neither has, run "
            "`mesh relay --listen :443` on any server, and invite with --relay URL"
        )


def tunnel_problems(status: Mapping[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the cause and the remedy for each relay or SSH host that this node cannot use."""
    return map(explain_tunnel, (row for row in status.get("tunnels") or () if row["problem"]))


def why_unreachable(status: Mapping[str, Any]) -> tuple[str, str] | None:
    """Return a likely cause and its remedy if the network keeps this node from all its peers."""
    if any(peer["state"] == "connected" for peer in status["peers"]):
        return None
    dials = status.get("dials") or ()
    addresses = [dial["address"] for dial in dials]
    named = {tunnel["name"].lower() for tunnel in status.get("tunnels") or ()}
    hosts = ssh_hosts_in(addresses)
    if hosts and not any(host.name.lower() in named for host in hosts):
        return (
            f"a member is behind the SSH host {hosts[0]}, which you have not named",
            f"if you trust that host: mesh up --relay {hosts[0]}",
        )
    errors = [dial["last_error"] for dial in dials if dial["last_error"]]
    if NOT_AT_RELAY in (*errors, *(peer.get("last_error") for peer in status["peers"])):
        return (
            NOT_AT_RELAY,
            "start a member: mesh up, with --relay URL if it does not use this relay",
        )
    relays = {address.rpartition("/")[0] for address in addresses if address.startswith(WEB)}
    if relays and relays.isdisjoint(tunnel["host"] for tunnel in status.get("tunnels") or ()):
        return (
            f"a member is behind the relay {min(relays)}, which this node does not use",
            "name the whole URL that it prints: mesh up --relay URL",
        )
    is_silent = all(any(text in error for text in _SILENCE) for error in errors)
    has_relay = any(row.get("host", "").startswith(WEB) for row in status.get("tunnels") or ())
    if errors and is_silent and all(map(is_private, addresses)) and not has_relay:
        return (
            "the members have only private addresses, so they are off, or behind NAT or a firewall",
            NAT_REMEDY,
        )
    return None
