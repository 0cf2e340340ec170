"""Holding a delivery for a person: on request, and when it changes protected paths."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from mesh.core.errors import Conflict
from mesh.worker.protocols import Client

if TYPE_CHECKING:
    from mesh.features.landing.queue import QueuedDelivery

#: The files that a hold names, and the characters of its reason.
_FILES_MAX: Final = 20
_REASON_CHARACTERS_MAX: Final = 500


def hold_for_review(
    client: Client,
    delivery: QueuedDelivery,
    files: Sequence[str],
    reason: str,
    *,
    patch: str | None = None,
) -> None:
    """
    Return if a person has approved the delivery; otherwise send it to review and raise Conflict.

    *reason* completes "is in review: …". With *patch*, an id of what would land now, only an
    approval that followed a hold for that same id counts.
    """
    reason = reason[:_REASON_CHARACTERS_MAX]
    arguments = {"node": delivery["id"], "commit": delivery["commit"], "patch": patch}
    printable = [path.encode(errors="replace").decode() for path in files[:_FILES_MAX]]
    held = client.call("landing_hold", {**arguments, "reason": reason, "files": printable})
    if held["is_held"]:
        short = delivery["short"]
        client.echo(f"in review {short}  {reason} — to let it land: mesh review {short} --approve")
        raise Conflict(f"task {short} waits for a person: {reason}")
