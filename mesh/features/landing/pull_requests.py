"""
What a task records of its pull request, and of the issue that it came from.

Only the forge knows the true state. The record is what the writer last saw, and what it has already
passed on to an agent.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final, TypedDict

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.core.branches import ID_CHARACTERS, is_stack_branch
from mesh.core.writes import SetRegister, Write
from mesh.features.landing.records import commit_in, mapping_at, text_in, texts_in
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.deliveries import Delivery
from mesh.worknode.lifecycle.delivery import PULL_RECORD, reopened_hlc
from mesh.worknode.syntax.text import Json, from_json

ISSUE: Final = "_issue"
_URL: Final = re.compile(r"https?://[!-~]{1,2000}")


class StackedOn(TypedDict):
    """The task on whose pull request, which has this `number`, another one is stacked."""

    id: str
    short: str
    number: int


class PullRequestView(TypedDict):
    """
    A task's pull request, for people.

    Attributes:
        state: `open`, `closed` or `merged`.
        ci: `none`, `pending`, `stopped`, `failed` or `passed`.
        review: `none`, `changes_requested` or `approved`.
        base: The branch that it is for; empty if a released writer has opened it.
        stacked_on: Set while that is another pull request's branch. In the state `merged`, it has
            then not reached the target yet.
    """

    number: int
    url: str
    state: str
    ci: str
    review: str
    base: str
    stacked_on: StackedOn | None


class PullRequestRecord(PullRequestView):
    """
    The writer's whole record.

    Attributes:
        attempt: That of the delivery which the pull request has; `delivered` is its commit.
        own: That delivery as it was pushed. Any other `head` has commits that people added.
        head_at_ms: When `head` was first seen.
        waits: What it waits for, in words.
        seen: Keys of the feedback that has been returned or excused.
        rounds: Returns for CI or reviews since a person last answered.
        has_turn: It was updated in order to merge next, so no other one is.
        turn_at_ms: When it got that turn.
        is_stacked: It was opened in a stack. The remaining attributes are for those alone.
        floors: The commits of `base` on which it was last put.
        pushed: Its head as a writer left it; None once people have added commits.
        has_strays: Its history has commits from below that have since been replaced there.
        is_outdated: It needs another turn, because its base has changed.
    """

    branch: str
    attempt: int
    delivered: str | None
    own: str | None
    head: str | None
    head_at_ms: int
    at_ms: int
    waits: str
    needs_person: bool
    seen: list[str]
    rounds: int
    has_turn: bool
    turn_at_ms: int
    is_stacked: bool
    floors: list[str]
    pushed: str | None
    has_strays: bool
    is_outdated: bool


class IssueLink(TypedDict):
    """The issue that a task came from, and the `event` in which it was given the `label`."""

    number: int
    url: str
    label: str
    event: str


def _stored(replica: Replica, task_id: WorknodeId) -> Mapping[str, Json]:
    """Return the record, unless the task was completed and reopened after it."""
    stored = mapping_at(replica, task_id, PULL_RECORD)
    is_current = stored and stored.get("round") == reopened_hlc(replica.store.task_state(task_id))
    return stored if is_current else {}


def _count(value: Json) -> int:
    return value if type(value) is int and 0 <= value < 2**48 else 0


def _url(value: Json) -> str:
    return value if isinstance(value, str) and _URL.fullmatch(value) else ""


def pull_request_of(replica: Replica, task_id: WorknodeId) -> PullRequestView | None:
    stored = _stored(replica, task_id)
    if not (number := _count(stored.get("number"))):
        return None
    return {
        "number": number,
        "url": _url(stored.get("url")),
        "state": text_in(stored.get("state")) or "open",
        "ci": text_in(stored.get("ci")) or "none",
        "review": text_in(stored.get("review")) or "none",
        "base": text_in(stored.get("base")) or "",
        "stacked_on": _stacked_on(stored),
    }


def _stacked_on(stored: Mapping[str, Json]) -> StackedOn | None:
    task = text_in(stored.get("below"))
    number = _count(stored.get("below_number"))
    return {"id": task, "short": task[:ID_CHARACTERS], "number": number} if task else None


def record_of(replica: Replica, task_id: WorknodeId) -> PullRequestRecord | None:
    if (view := pull_request_of(replica, task_id)) is None:
        return None
    stored = _stored(replica, task_id)
    return {
        **view,
        "branch": text_in(stored.get("branch")) or "",
        "attempt": _count(stored.get("attempt")),
        "delivered": commit_in(stored.get("delivered")),
        "own": commit_in(stored.get("own")),
        "head": commit_in(stored.get("head")),
        "head_at_ms": _count(stored.get("head_at_ms")),
        "at_ms": _count(stored.get("at_ms")),
        "waits": text_in(stored.get("waits")) or "waits for CI",
        "needs_person": stored.get("needs_person") is True,
        "seen": texts_in(stored.get("seen")),
        "rounds": _count(stored.get("rounds")),
        "has_turn": stored.get("has_turn") is True,
        "turn_at_ms": _count(stored.get("turn_at_ms")),
        "is_stacked": is_stack_branch(text_in(stored.get("branch")) or ""),
        "floors": list(filter(commit_in, texts_in(stored.get("floors")))),
        "pushed": commit_in(stored.get("pushed")),
        "has_strays": stored.get("has_strays") is True,
        "is_outdated": stored.get("is_outdated") is True,
    }


def record_write(context: Context, task_id: WorknodeId, changes: Mapping[str, Json]) -> Write:
    replica = context.node.replica
    now_ms = context.node.now().wall_ms
    stored = _stored(replica, task_id)
    value = {**stored, **changes, "round": reopened_hlc(replica.store.task_state(task_id))}
    value["at_ms"] = now_ms
    if value.get("head") != stored.get("head"):
        value["head_at_ms"] = now_ms
    if value.get("has_turn") and not stored.get("has_turn"):
        value["turn_at_ms"] = now_ms
    return SetRegister(task_id, NS_PLAIN, PULL_RECORD, from_json(value))


def is_proposed(replica: Replica, task_id: WorknodeId, delivery: Delivery | None) -> bool:
    """Return whether *delivery* is the one that the task's pull request has, on its base."""
    record = record_of(replica, task_id)
    return (
        record is not None
        and not (record["is_stacked"] and record["is_outdated"])
        and delivery is not None
        and (record["attempt"], record["delivered"])
        == (delivery.attempt, delivery.document.get("commit"))
    )


def is_empty(replica: Replica, task_id: WorknodeId, delivery: Delivery | None) -> bool:
    """Return whether a writer has found that *delivery* adds nothing to the stack below it."""
    empty = _stored(replica, task_id).get("empty")
    return bool(delivery and empty and empty == delivery.document.get("commit"))


def issue_of(replica: Replica, task_id: WorknodeId) -> IssueLink | None:
    stored = mapping_at(replica, task_id, ISSUE)
    if not (number := _count(stored.get("number"))):
        return None
    label = str(stored.get("label"))
    event = str(stored.get("event"))
    return {"number": number, "url": _url(stored.get("url")), "label": label, "event": event}


def describe(view: PullRequestView) -> str:
    """Return a line such as `pull request #7 (CI passed, approved)`."""
    ci = "no CI" if view["ci"] == "none" else f"CI {view['ci']}"
    review = "not reviewed" if view["review"] == "none" else view["review"].replace("_", " ")
    place = "closed, " if view["state"] == "closed" else ""
    if not place and (below := view["stacked_on"]):
        place = f"{'merged into' if view['state'] == 'merged' else 'on'} #{below['number']}, "
    return f"pull request #{view['number']} ({place}{ci}, {review})"
