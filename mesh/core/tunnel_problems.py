"""What commands, health checks and alerts say of a relay or an SSH host that does not work."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from mesh.core.relays import WEB

#: Ends a remedy that changes the node's environment.
THEN_RESTART: Final = ", then: mesh down; mesh up"


def explain_tunnel(row: Mapping[str, Any]) -> tuple[str, str]:
    """Return the cause and the remedy for a row of a status's `tunnels` that has a problem."""
    host = row["host"]
    problem = row["problem"]
    if host.startswith(WEB):
        restart = THEN_RESTART if row["needs_restart"] else ""
        remedy = f"{row['remedy'] or 'wait'}{restart}"
    elif "forbids" in problem:
        remedy = "allow TCP forwarding for this account, or use another host"
    else:
        remedy = f"check that `ssh {host}` logs in with no prompt{THEN_RESTART}"
    return f"{host}: {problem}", remedy
