"""The registers that describe a task's commits, parsed and validated."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final, TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import REGISTER
from mesh.core.errors import UsageError
from mesh.core.writes import SetRegister, Write
from mesh.features.tasks.outcomes.change import CHANGE
from mesh.worknode.lifecycle.delivery import LAND, LANDED
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lookup.reading import Readable, read_fields
from mesh.worknode.syntax.text import Json, from_json, id_text, to_json

COMMITS: Final = "commits"
#: The register with the obstacle that a worker or lander has recorded.
WAITING: Final = "_waiting"
#: A key that only a landing by a forge has: the tree of its commit, or "" if that is unknown.
FORGE_TREE: Final = "forge_tree"
#: Stands for the repository in the stored target of a pull request, and for the pull request in
#: that of a stack.
_NO_REPOSITORY: Final = "0" * 40
_COMMIT: Final = re.compile(r"[0-9a-f]{40}|[0-9a-f]{64}")


class Target(TypedDict):
    """
    The git branch into which a task's commit is to be merged.

    `repository` identifies the repository by its first commit. `checked` is true if a test command
    will have to pass before the merge. `round` is the timestamp at which the completed task was
    last reopened, or 0 if it never was. With `pull_request`, only a merge on the forge lands it;
    `is_stacked` if that pull request was opened in a stack.
    """

    branch: str
    via: str | None
    repository: str | None
    checked: bool
    #: That command, if the worker's version reports it. It is compared, and never run.
    check: str | None
    #: The patterns of the files whose changes must wait for a person.
    protect: list[str]
    round: int
    pull_request: bool
    is_stacked: bool


class Change(TypedDict):
    """A task's latest commit, diffed against `base`: the only one of `bases`, or their merge."""

    repository: str | None
    base: str
    bases: list[str]
    commit: str
    by: str


class Landing(TypedDict):
    """
    The record of how a task's commit was merged into its target branch.

    `commit` is the merge commit and `merged` its second parent. If there was nothing to merge, they
    are the branch's tip and None. Without a git server (`--via mesh`), only one node at a time may
    merge; `term` is then `EPOCH.NODE`, a takeover counter and that node's id.
    """

    branch: str
    commit: str
    merged: str | None
    term: str | None


def commit_in(value: Json) -> str | None:
    """Return *value* if it is a full git commit hash, otherwise None."""
    return value if isinstance(value, str) and _COMMIT.fullmatch(value) else None


def require_commit(value: str) -> str:
    if commit_in(value) is None:
        raise UsageError(
            f"{value!r:.80} is not a full commit id", hint="get the full id with `git rev-parse`"
        )
    return value


def text_in(value: Json) -> str | None:
    return value if isinstance(value, str) else None


def texts_in(value: Json) -> list[str]:
    return [item for item in value if isinstance(item, str)] if isinstance(value, list) else []


def mapping_at(replica: Readable, node: WorknodeId, name: str) -> Mapping[str, Json]:
    """Return the item's field *name* if its value is a mapping, otherwise an empty mapping."""
    value = to_json(read_fields(replica, node).register(NS_PLAIN, name))
    return value if isinstance(value, dict) else {}


def is_same_repository(first: str | None, second: str | None) -> bool:
    """Compare repositories by first commit. None (a shallow clone) matches any repository."""
    return first is None or second is None or first == second


def target_of(replica: Readable, task_id: WorknodeId) -> Target | None:
    stored = mapping_at(replica, task_id, LAND)
    if stored and (delivery := history_of(replica.store, task_id).current) and delivery.target:
        stored = delivery.target
    if (branch := text_in(stored.get("branch"))) is None:
        return None
    number = stored.get("round")
    protect = stored.get("protect")
    pull_request = stored.get("pull_request")
    stack = stored.get("stack")
    return {
        "branch": branch,
        "via": text_in(stored.get("via")),
        "repository": commit_in(stack or pull_request or stored.get("repository")),
        "pull_request": bool(pull_request),
        "is_stacked": bool(stack),
        "checked": stored.get("checked") is True,
        "check": text_in(stored.get("check")),
        "protect": list(map(str, protect)) if isinstance(protect, list) else [],
        "round": abs(number) if type(number) is int else 0,
    }


def target_write(task_id: WorknodeId, target: Target) -> Write:
    marks = {"pull_request", "is_stacked"}
    stored: dict[str, object] = {key: it for key, it in target.items() if key not in marks}
    if target["check"] is None:
        del stored["check"]
    if target["pull_request"]:
        stored |= {"repository": _NO_REPOSITORY, "pull_request": target["repository"] or True}
        if target["is_stacked"]:
            stored |= {"pull_request": _NO_REPOSITORY, "stack": stored["pull_request"]}
    return SetRegister(task_id, NS_PLAIN, LAND, from_json(stored))


def landing_key(task_id: WorknodeId, target: Target | None) -> str:
    """Return what identifies a task's landing. It changes when the task is reopened."""
    return id_text(task_id) + (f"/{target['round']}" if target and target["round"] else "")


def change_of(replica: Readable, task_id: WorknodeId) -> Change | None:
    stored = mapping_at(replica, task_id, CHANGE)
    base = commit_in(stored.get("base"))
    commit = commit_in(stored.get("commit"))
    if base is None or commit is None:
        return None
    repository = commit_in(stored.get("repository"))
    by = text_in(stored.get("by")) or "its worker"
    bases = list(filter(commit_in, texts_in(stored.get("bases")))) or [base]
    return {"repository": repository, "base": base, "bases": bases, "commit": commit, "by": by}


def expected_tests(replica: Readable, task_id: WorknodeId, commit: Json) -> list[str]:
    """Return its worker's `tests` if the task's *commit* edits or removes a file that matches."""
    stored = mapping_at(replica, task_id, CHANGE)
    return texts_in(stored.get("tests")) if stored.get("commit") == commit else []


def describe(landing: Landing) -> str:
    """Return a line that names the merge commit and branch, for the task's `commits` field."""
    return f"{landing['commit'][:12]} landed on {landing['branch']}"


def landing_of(replica: Readable, task_id: WorknodeId) -> Landing | None:
    """Return the record of the task's merge; None if it is unmerged or was reopened since."""
    if replica.store.cell(task_id, (NS_PLAIN, LANDED, REGISTER)) is None:
        return None
    stored = history_of(replica.store, task_id).landing
    branch = text_in(stored.get("branch"))
    commit = commit_in(stored.get("commit"))
    if branch is None or commit is None:
        return None
    merged = commit_in(stored.get("merged"))
    term = text_in(stored.get("term"))
    return {"branch": branch, "commit": commit, "merged": merged, "term": term}
