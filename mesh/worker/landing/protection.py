"""Holding a delivery for a person: on request, for protected paths, and for a weaker check."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from mesh.core.checks import OldCheck, OldTests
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


def require_sound_check(
    client: Client,
    delivery: QueuedDelivery,
    old_tests: OldTests | None,
    old_check: OldCheck | None,
    check_files: Sequence[str],
) -> None:
    """
    Hold a delivery that may pass only because it changes what judges it.

    Once a person has approved it, that becomes the `reason` in *old_tests* and *old_check*.
    """
    is_repair = delivery["is_repair"]
    # A node of 0.12.0 does not say.
    if delivery.get("is_revert") and not is_repair:
        return
    subject = "the repair" if is_repair else "it"
    doubts: list[tuple[OldTests | OldCheck, str]] = []
    if old_tests and old_tests["outcome"] == "failed" and (is_repair or not old_tests["reason"]):
        names = name_files(old_tests["files"])
        doubts.append((old_tests, f"{subject} passes only because it changes tests: {names}"))
    if old_check and old_check["outcome"] == "failed":
        effect = "the work fails the check as it was"
        if old_check["probe"]:
            effect = f"the check no longer notices an empty {old_check['probe']}"
        names = name_files(old_check["files"])
        doubts.append((old_check, f"{subject} changes the check itself in {names}, and {effect}"))
    if doubts:
        files = sorted({path for old, _ in doubts for path in old["files"]})
        reason = "; ".join(text for _, text in doubts)
        # An approval from before this hold was given without knowing the reason.
        hold_for_review(client, delivery, files, reason, patch="old tests")
        for old, _ in doubts:
            old["reason"] = f"a person approved this {'repair' if is_repair else 'change'}"
    elif check_files and is_repair:
        hold_for_review(client, delivery, check_files, "the repair changes the check itself")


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
