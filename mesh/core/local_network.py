"""The macOS permission for the local network. No error says that it is missing."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from mesh.core.addresses import is_private

LOCAL_NETWORK_REMEDY: Final = (
    "macOS 15 and later can silently deny the local network to a user's service, and to a "
    "process under tmux or one that outlives its SSH session; allow Python in System Settings > "
    "Privacy & Security > Local Network, or install the service with --system"
)


def local_network_problem(status: Mapping[str, Any], platform: str) -> str | None:
    """Name the macOS permission whose lack makes local addresses look unreachable."""
    addresses = {
        entry["address"]
        for entry in (*status["peers"], *(status.get("dials") or ()))
        if "No route to host" in (entry.get("last_error") or "")
        and is_private(entry["address"] or "")
    }
    if platform != "darwin" or not addresses:
        return None
    # A machine that is switched off gives the same error.
    return f"no route to {', '.join(sorted(addresses))}. If it is running: {LOCAL_NETWORK_REMEDY}"
