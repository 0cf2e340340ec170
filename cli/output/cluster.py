"""What people are shown of the operations on the mesh and this node."""

from __future__ import annotations

from typing import Any

from cli.output.render import UNKNOWN, one_line, peer_name, table
from cli.output.status import peers, status

__all__ = [
    "forget",
    "join_progress",
    "leave",
    "leaving",
    "peers",
    "rename",
    "status",
    "sync",
    "upgrade",
]


def forget(found: dict[str, Any]) -> str:
    """Who is off the list."""
    where = "on all nodes" if found.get("everywhere") else "here"
    return f"✓ {peer_name(found)} is forgotten {where}; if it calls again, it is back"


def rename(data: dict[str, Any]) -> str:
    """Who is who now."""
    return f"✓ {one_line(data['was'])} is {one_line(data['name'])} now"


def leaving(data: dict[str, Any]) -> str:
    """What leaving means, before it is done."""
    keep = "1 member keeps" if data["members"] == 1 else f"{data['members']} members keep"
    # A node that still runs an earlier version does not send this key.
    sole = data.get("sole_copies")
    return (
        f"{one_line(data['name'])} leaves {one_line(data['mesh'])} for good\n"
        f"  deleted: its key and its copy in {data['home']}\n"
        f"  {keep if data['members'] else 'nobody keeps'} what was written here"
    ) + (f"\n  files that only this node stores: {sole} (lost with --force)" if sole else "")


def leave(data: dict[str, Any]) -> str:
    """The line after it."""
    return f"✓ {one_line(data['name'])} has left {one_line(data['mesh'])}"


def upgrade(data: dict[str, Any]) -> str:
    """Versions, and what is wrong between them."""
    rows = [
        (
            one_line(member["name"]) or member["node_id"][:8],
            member["version"] or "not connected",
            "; ".join(member["problems"]) or (UNKNOWN if member["version"] is None else "works"),
        )
        for member in data["members"]
    ]
    here = f"this node runs {data['version']}"
    return f"{here}\n{table(rows, ('MEMBER', 'VERSION', ''))}" if rows else f"{here}, and is alone"


def sync(data: dict[str, Any]) -> str:
    """What was found out of the peers."""
    names = ", ".join(peer_name(peer) for peer in data["peers"])
    if not names:
        return "no peer is connected; what is written here spreads when one is"
    return f"✓ in sync with {names}" if data["in_sync"] else f"comparing with {names}"


def join_progress(data: dict[str, Any], seconds: float) -> str:
    """The line that `join` shows while it waits."""
    connected = sum(1 for peer in data["peers"] if peer["state"] == "connected")
    whom = f"{connected} connected" if connected else "looking for a member"
    count = data.get("entries")
    return f"joining: {whom}, {count} entries, {seconds:.0f} s"
