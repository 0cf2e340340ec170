"""Whether a workflow's `on` starts it for every change to the target."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any, Final

from mesh.worker.git.clones.committed_files import table
from mesh.worker.setup.ci.documents import items
from mesh.worker.setup.ci.model import NOT_ON_CHANGES, condition, decisive, unknown_keys
from mesh.worker.setup.omissions import Omission

_BEFORE_MERGE: Final = ("pull_request", "merge_group")
#: These follow a change, but get the target's code and the repository's secrets.
_INDIRECT: Final = ("pull_request_target", "workflow_run")
_FILTERS: Final = frozenset(
    {"branches", "branches-ignore", "tags", "tags-ignore", "paths", "paths-ignore", "types"}
)
#: Stands for the branch of a pull request.
_ANY_BRANCH: Final = "some-change"


def events_of(workflow: Mapping[str, Any]) -> Mapping[str, Any]:
    return table(workflow, "on") or dict.fromkeys(map(str, items(workflow.get("on"))))


def omission_of(events: Mapping[str, Any], target: str, *, has_pulls: bool) -> Omission | None:
    """
    Return None if one of *events* occurs for every change.

    If the repository *has_pulls*, workflows for pull requests, then what runs only on the target
    comes after the change was accepted.
    """
    found = [condition("on", name) for name in _INDIRECT if name in events]
    for name in filter(events.__contains__, (*_BEFORE_MERGE, "push")):
        filters = table(events, name)
        if name == "push" and _has_branch(filters, _ANY_BRANCH):
            omission = decisive(*_restrictions(filters))
        elif not _has_branch(filters, target):
            omission = NOT_ON_CHANGES
        elif name == "push" and has_pulls:
            omission = condition("on", f"push to {target}")
        else:
            omission = decisive(*_restrictions(filters))
        if omission is None:
            return None
        found.append(omission)
    return min(found, key=lambda omission: omission.rank, default=NOT_ON_CHANGES)


def _has_branch(filters: Mapping[str, Any], branch: str) -> bool:
    if filters.get("branches"):
        return _matches(filters["branches"], branch)
    if "branches-ignore" in filters:
        return not _matches(filters["branches-ignore"], branch)
    return filters.keys().isdisjoint({"tags", "tags-ignore"})


def _matches(patterns: object, branch: str) -> bool:
    """The last pattern that matches decides."""
    for pattern in map(str, reversed(items(patterns))):
        # `+` repeats a character, as in `v[0-9]+`.
        if fnmatchcase(branch, pattern.removeprefix("!").replace("+", "*")):
            return not pattern.startswith("!")
    return False


def _restrictions(filters: Mapping[str, Any]) -> Iterator[Omission]:
    types = list(map(str, items(filters.get("types"))))
    if types and {"synchronize", "checks_requested"}.isdisjoint(types):
        yield condition("types", ", ".join(types))
    paths = list(map(str, items(filters.get("paths"))))
    if paths and "**" not in paths:
        yield condition("paths", ", ".join(paths))
    yield from unknown_keys(filters, _FILTERS)
