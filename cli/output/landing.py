"""Text output for a task's change and a repository's link."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def diff(data: Mapping[str, Any]) -> str:
    return str(data["patch"] or "").removesuffix("\n")


def diff_summary(data: Mapping[str, Any]) -> str:
    """Describe in one line a task's commit, whether its check passed, and if it was merged."""
    parts = [f"{data['short']}: commit {data['commit'][:12]}"]
    landed, check = data["landed"], data["check"]
    if not data["patch"]:
        parts.append("no changes")
    if data["truncated"]:
        parts.append("the patch is cut off")
    if check is not None:
        parts.append("the check passed" if check["passed"] else "the check failed")
    if landed is not None and landed["merged"]:
        parts.append(f"landed as {landed['commit'][:12]}")
    return ", ".join(parts)


def link(data: Mapping[str, Any]) -> str:
    return f"linked to {data['short']}  {data['path']}"
