"""--peer, --advertise and --relay, which also apply to a running node."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any, Final

from cli.app import App
from cli.daemon import settings
from cli.output import reach
from cli.parsing.addresses import PEER
from mesh.core.address_forms import Address
from mesh.core.addresses import CONNECTING

NAMES: Final[tuple[str, ...]] = ("peers", "advertise", "relays")
#: How long a command waits to report on the tunnels.
_TUNNELS_S_MAX: Final = 12.0


def parse(
    *, peers: tuple[Address, ...], advertise: tuple[str, ...], relays: tuple[str, ...]
) -> dict[str, Any]:
    """Return the settings for those of the three options that were given."""
    found: dict[str, Any] = {"peers": peers} if peers else {}
    if advertise:
        advertised = () if advertise == ("none",) else advertise
        found["advertise"] = tuple(PEER.convert(text, None, None) for text in advertised)
    if relays:
        found["relays"] = settings.parse("relays", relays)
    return found


def apply(app: App, changes: Mapping[str, Any]) -> None:
    """Change these settings of the running node, and save them for its later starts."""
    saved = settings.load(app.home.path)
    lists = {
        name: [item if isinstance(item, str) else list(item) for item in value]
        for name, value in changes.items()
    }
    app.call("network", lists)
    settings.save(app.home.path, {**saved, **changes})


def report_tunnels(app: App) -> None:
    """Wait for the first attempt of each tunnel, and warn of those that failed."""
    deadline_s = time.monotonic() + _TUNNELS_S_MAX
    while True:
        status = app.call("status")
        waiting = [row["host"] for row in status.get("tunnels", ()) if row["problem"] == CONNECTING]
        if not waiting or time.monotonic() > deadline_s:
            break
        app.progress(f"connecting to {waiting[0]}")
        time.sleep(0.1)
    for cause, remedy in reach.tunnel_problems(status):
        app.warning(f"no tunnel to {cause}; the node keeps trying. Otherwise {remedy}")
