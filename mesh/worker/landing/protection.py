"""Holding a delivery for a person: on request, and when it changes protected paths."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from mesh.core.errors import Conflict
from mesh.worker.git.branches.task_branch import name_files
from mesh.worker.git.clones.process import valid_unicode
from mesh.worker.protocols import Client

if TYPE_CHECKING:
    from mesh.features.landing.queue import QueuedDelivery

#: The files that a hold names, and the characters of its reason.
_FILES_MAX: Final = 20
_REASON_CHARACTERS_MAX: Final = 500


class Held(Conflict):
    """The delivery has left the queue for a review."""


def hold_for_review(
    client: Client,
    delivery: QueuedDelivery,
    files: Sequence[str],
    reason: str,
    *,
    patch: str | None = None,
) -> None:
    """
    Return if a person has approved the delivery; otherwise send it to review and raise Held.

    *reason* completes "is in review: …". With *patch*, an id of what would land now, only an
    approval that followed a hold for that same id counts.
    """
    reason = valid_unicode(reason)[:_REASON_CHARACTERS_MAX]
    arguments = {"node": delivery["id"], "commit": delivery["commit"], "patch": patch}
    printable = [valid_unicode(path) for path in files[:_FILES_MAX]]
    held = client.call("landing_hold", {**arguments, "reason": reason, "files": printable})
    if held["is_held"]:
        short = delivery["short"]
        client.echo(f"in review {short}  {reason} — to let it land: mesh review {short} --approve")
        raise Held(f"task {short} waits for a person: {reason}")


def parse_protected(values: Sequence[str]) -> tuple[str, ...]:
    """Return the patterns of `--protect`, which may be separated by commas. Raises UsageError."""
    if not values:
        return ()
    from mesh.features.policy.file_scopes import parse_patterns  # noqa: PLC0415 - it loads trio

    return tuple(parse_patterns(",".join(values)))


def require_unprotected(
    client: Client, delivery: QueuedDelivery, files: Sequence[str], patterns: Sequence[str]
) -> None:
    """Hold a delivery whose *files* match the lander's *patterns*, or those of its worker."""
    patterns = [*patterns, *delivery["protect"]]
    if not patterns:
        return
    from mesh.features.policy.file_scopes import is_within  # noqa: PLC0415 - it loads trio

    if protected := [path for path in files if is_within(path, patterns)]:
        reason = f"it changes protected files: {name_files(protected)}"
        hold_for_review(client, delivery, protected, reason)
