"""Failures that have a cause of their own on a Mac, which the error itself does not name."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import Any, Final

from mesh.core.addresses import is_private

LOCAL_NETWORK_REMEDY: Final = (
    "macOS 15 and later can refuse the local network without asking to a user's service, and to a "
    "process under tmux or one that outlives its SSH session; allow Python in System Settings > "
    "Privacy & Security > Local Network, or install the service with --system"
)


def local_network_problem(status: Mapping[str, Any], platform: str | None = None) -> str | None:
    """Name the macOS permission whose lack makes local addresses look unreachable."""
    addresses = {
        entry["address"]
        for entry in (*status["peers"], *(status.get("dials") or ()))
        if "No route to host" in (entry.get("last_error") or "")
        and is_private(entry["address"] or "")
    }
    if (platform or sys.platform) != "darwin" or not addresses:
        return None
    # A machine that is switched off gives the same error.
    return f"no route to {', '.join(sorted(addresses))}. If it is running: {LOCAL_NETWORK_REMEDY}"


def missing_certificates() -> str | None:
    """Return the remedy if this Python has no root certificates, as python.org's has at first."""
    import ssl  # noqa: PLC0415 - only after a failure
    from pathlib import Path  # noqa: PLC0415 - as above

    paths = ssl.get_default_verify_paths()
    if paths.cafile or (paths.capath and any(Path(paths.capath).iterdir())):
        return None
    return (
        "this Python has no root certificates; if it is from python.org, run its "
        "`Install Certificates.command`, or else name a file with them in SSL_CERT_FILE"
    )
