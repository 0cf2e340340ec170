"""Task operations on a task file: claiming, finishing, and freeing the claims of dead processes."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator
from typing import Any, Final

from capability.ids import NONCE_BYTES, WorknodeId
from capability.values import TAG_PAIRS
from mesh.api.sdk.sqlite.eligibility import assigned_to_others, describe, is_offered, obstacle
from mesh.api.sdk.sqlite.views import ROOT, Desk, called
from mesh.api.sdk.sqlite.worknodes import apply, is_open, refresh_urgency
from mesh.core import sessions
from mesh.core.errors import Conflict, Precondition, UsageError
from mesh.core.writes import Append, SetRegister
from mesh.observe.processes import lives
from mesh.worknode.obstacles import column_of
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.task import RETRIES_DEFAULT, RETRY_MS_MAX
from mesh.worknode.task_state import MARKS
from mesh.worknode.text import id_text, instant_value, iso, parse_duration

#: Tasks that are ready unless deferred. The terms match the index `worknodes_free` exactly.
_READY: Final = """
SELECT w.* FROM worknodes AS w
WHERE w.urgency IS NOT NULL AND w.holder IS NULL AND w.status IN ('pending', 'ready')
    AND w.not_before <= ? AND coalesce(w.expires > ?, 1) AND NOT EXISTS (
        SELECT 1 FROM waits JOIN worknodes AS o ON o.id = waits.other
        WHERE waits.node = w.id AND o.is_open)
ORDER BY w.urgency, w.number
"""


# -- what is to be done -------------------------------------------------------------------------


def _chosen(
    desk: Desk, given: dict[str, Any], statement: str, *values: object
) -> Iterator[sqlite3.Row]:
    """Yield the tasks below `under` that require no skills beyond `skills`."""
    place = desk.place(given["under"]) if given["under"] else ROOT
    below = None if place == ROOT else desk.below(place)
    known = given["skills"]
    skills = None if known is None else {word.strip() for word in known.split(",")}
    # A task file has no gates, and therefore no checks.
    for row in () if given["checks"] else desk.database.execute(statement, values):
        if below is not None and row["id"] not in below:
            continue
        if skills is None or skills.issuperset(json.loads(row["fields"]).get("skills", ())):
            yield row


def ready(desk: Desk, given: dict[str, Any]) -> Any:
    """List the ready tasks, most urgent first; with `claim`, claim the first."""
    offered = (
        row["id"]
        for row in _chosen(desk, given, _READY, desk.now_ms, desk.now_ms)
        if is_offered(desk, row, respect_assignees=given["respect_assignees"])
    )
    if given["claim"]:
        best = next(offered, None)
        return None if best is None else _take(desk, best)
    return [desk.view(node) for _, node in zip(range(given["limit"]), offered, strict=False)]


def backlog(desk: Desk, given: dict[str, Any]) -> dict[str, int]:
    """Count the open tasks by state."""
    found = dict.fromkeys(("ready", "claimed", "later", "waiting", "stuck"), 0)
    statement = "SELECT * FROM worknodes WHERE urgency IS NOT NULL AND is_open"
    for row in _chosen(desk, given, statement):
        waits = obstacle(desk, row)
        if waits is None:
            is_free = is_offered(desk, row, respect_assignees=given["respect_assignees"])
            found["ready" if is_free else "waiting"] += 1
        else:
            found["claimed" if row["holder"] is not None else column_of(waits)] += 1
    return found


def show(desk: Desk, given: dict[str, Any]) -> Any:
    """Return a Worknode; for a task, include its holder and dependencies."""
    row = desk.find(given["node"])
    if row["kind"] not in CLAIMABLE:
        return desk.view(row["id"])
    waits = obstacle(desk, row)
    needed_by = [
        each["node"] for each in desk.ask("SELECT node FROM waits WHERE other = ?", row["id"])
    ]
    took = desk.one(
        "SELECT (ended - since + 500) / 1000 FROM claims WHERE number = ?", row["result"]
    )
    return {
        **desk.task_view(row["id"]),
        "why": describe(waits) if waits else None,
        "waits_for": [id_text(one) for one in waits.on] if waits else [],
        "needed_by": [node for node in needed_by if node != row["parent"]],
        "took_s": took,
        "expected_s": None,
    }


# -- holding ------------------------------------------------------------------------------------


def _own(desk: Desk, node: str) -> sqlite3.Row | None:
    """Return the caller's latest claim on a task."""
    found = desk.ask(
        "SELECT * FROM claims WHERE node = ? AND session = ? ORDER BY attempt DESC LIMIT 1",
        *(node, desk.session),
    )
    return found[0] if found else None


def _held(desk: Desk, row: sqlite3.Row) -> Conflict:
    who = desk.one("SELECT session FROM claims WHERE number = ?", row["holder"])
    said = f"held by {called(who)}" if who is not None else row["status"]
    return Conflict(f"{row['id'][:8]} is {said}", hint="take another: ready()")


def _refuse_lost(desk: Desk, row: sqlite3.Row) -> None:
    own = _own(desk, row["id"])
    if own is not None and own["number"] != row["holder"]:
        raise Conflict(
            f"your claim on {row['id'][:8]} is over: {own['fate']}",
            hint="stop; what is finished can still be delivered: done()",
        )


def _take(desk: Desk, node: str) -> Any:
    """Claim an unclaimed task."""
    last = desk.one("SELECT max(attempt) FROM claims WHERE node = ?", node) or 0
    made = desk.database.execute(
        "INSERT INTO claims (node, session, process, attempt, since, fate)"
        " VALUES (?, ?, ?, ?, ?, 'holds')",
        (node, desk.session, desk.process, last + 1, desk.now_ms),
    )
    desk.database.execute(
        "UPDATE worknodes SET holder = ?, status = 'claimed', is_open = 1 WHERE id = ?",
        (made.lastrowid, node),
    )
    desk.tell("task.claimed", node, last + 1)
    return desk.task_view(node)


def claim(desk: Desk, given: dict[str, Any]) -> Any:
    """Claim a task exclusively."""
    row = desk.find(given["node"])
    if row["kind"] not in CLAIMABLE:
        raise Precondition(f"{row['id'][:8]} is a {row['kind']}, and only tasks are claimed")
    own = _own(desk, row["id"])
    if own is not None and own["number"] == row["holder"]:
        return desk.task_view(row["id"])
    if row["holder"] is not None:
        raise _held(desk, row)
    waits = obstacle(desk, row)
    if waits is not None and waits.is_marked and (names := assigned_to_others(desk, row)):
        raise Conflict(f"{row['id'][:8]} {waits.why}, by {', '.join(names)}", hint="release() it")
    if waits is not None and not waits.may_claim:
        raise Precondition(f"{row['id'][:8]} {describe(waits)}", hint="take another: ready()")
    return _take(desk, row["id"])


def renew(desk: Desk, given: dict[str, Any]) -> Any:
    """Check that the caller's claim is still valid."""
    row = desk.find(given["node"])
    _refuse_lost(desk, row)
    return desk.task_view(row["id"])


def progress(desk: Desk, given: dict[str, Any]) -> Any:
    """Record a percentage and a note. Raises Conflict if the caller has lost the claim."""
    row = desk.find(given["node"])
    _refuse_lost(desk, row)
    node = WorknodeId(bytes(NONCE_BYTES))
    writes: list[Any] = [SetRegister(node, 0, "progress", given["percent"])]
    apply(desk, row["id"], [*writes, *_note(node, given)])
    return desk.task_view(row["id"])


def _note(node: WorknodeId, given: dict[str, Any]) -> list[Any]:
    return (
        [Append(node, 0, "comments", (TAG_PAIRS, ("text", given["note"])))] if given["note"] else []
    )


def _end(desk: Desk, row: sqlite3.Row, fate: str, status: str, *, not_before: int = 0) -> None:
    """End the task's current claim."""
    desk.database.execute(
        "UPDATE claims SET fate = ?, ended = ? WHERE number = ?", (fate, desk.now_ms, row["holder"])
    )
    desk.database.execute(
        "UPDATE worknodes SET holder = NULL, status = ?, is_open = ?, not_before = ? WHERE id = ?",
        (status, is_open(row["kind"], status), not_before, row["id"]),
    )


def _requeued(row: sqlite3.Row) -> str:
    """Return the status of a task whose claim ends without a result."""
    return "blocked" if row["status"] == "blocked" else "pending"


def release(desk: Desk, given: dict[str, Any]) -> Any:
    """Release a claim, so that the task is offered to others."""
    row, own = desk.find(given["node"]), _own(desk, given["node"])
    if row["holder"] is None and row["status"] not in MARKS:
        raise Precondition(f"nobody holds {row['id'][:8]}", hint="agents() lists the claims")
    own = _own(desk, row["id"])
    is_own = row["holder"] is None or (own is not None and own["number"] == row["holder"])
    if not given["force"] and not is_own:
        raise _held(desk, row)
    _end(desk, row, "released", _requeued(row))
    desk.tell("task.released", row["id"], [])
    node = WorknodeId(bytes(NONCE_BYTES))
    writes = _note(node, given)
    if given["later"]:
        until_ms = desk.now_ms + 1000 * parse_duration(given["later"])
        writes.append(SetRegister(node, 0, "not_before", instant_value(until_ms)))
    if writes:
        apply(desk, row["id"], writes)
    return desk.task_view(row["id"])


# -- ending -------------------------------------------------------------------------------------


def done(desk: Desk, given: dict[str, Any]) -> Any:
    """Deliver the caller's work; an unclaimed task is claimed and finished in one step."""
    if given["claim_next"]:
        raise UsageError("a task file does not support claim_next", hint="use ready(claim=True)")
    row = desk.find(given["node"])
    if row["status"] == "blocked":
        raise Precondition(f"{row['id'][:8]} is blocked", hint="release it, or change its status")
    own = _own(desk, row["id"])
    if own is None or own["is_delivered"]:
        claim(desk, given)
        row, own = desk.find(row["id"]), _own(desk, row["id"])
        assert own is not None, "it has just been claimed"
    desk.database.execute(
        "UPDATE claims SET is_delivered = 1, ended = ?, result = ? WHERE number = ?",
        (desk.now_ms, (given["result"] or "").strip() or None, own["number"]),
    )
    # If a task was done twice, the first result wins.
    if row["result"] is None:
        _end(desk, row, "completed", "completed")
        desk.database.execute(
            "UPDATE worknodes SET result = ? WHERE id = ?", (own["number"], row["id"])
        )
        desk.tell("task.completed", row["id"], own["attempt"])
    return desk.task_view(row["id"])


def fail(desk: Desk, given: dict[str, Any]) -> Any:
    """Record a failed attempt; the task is offered again after a delay."""
    row = desk.find(given["node"])
    _refuse_lost(desk, row)
    own = _own(desk, row["id"])
    if own is None:
        raise _held(desk, row)
    failures = row["failures"] + 1
    tries = json.loads(row["fields"]).get("max_retries", RETRIES_DEFAULT)
    pause_ms = min(1000 * failures**4, RETRY_MS_MAX)
    is_over = failures > tries
    _end(
        desk,
        row,
        "failed",
        "failed" if is_over else _requeued(row),
        not_before=desk.now_ms + pause_ms,
    )
    desk.database.execute("UPDATE worknodes SET failures = ? WHERE id = ?", (failures, row["id"]))
    desk.database.execute(
        "UPDATE claims SET result = ? WHERE number = ?", (given["reason"], own["number"])
    )
    desk.tell("task.failed", row["id"], own["attempt"])
    return {**desk.task_view(row["id"]), "known": []}


# -- who ----------------------------------------------------------------------------------------

_HELD: Final = """
SELECT w.id, c.* FROM worknodes AS w JOIN claims AS c ON c.number = w.holder
WHERE w.holder IS NOT NULL ORDER BY w.urgency, w.number
"""


def agents(desk: Desk, _: dict[str, Any]) -> Any:
    """List the agents and the tasks that they are working on."""
    found = []
    for claim_ in desk.ask(_HELD):
        shown = desk.view(claim_["node"])
        found.append(
            {
                "agent": None,
                "name": called(claim_["session"]),
                "session": claim_["session"] or None,
                "node": desk.name,
                "state": "working",
                "task": {key: shown[key] for key in ("id", "short", "title", "status")},
                "region": None,
                "progress": shown["fields"].get("progress"),
                "since": iso(claim_["since"]),
                "lease": "held",
            }
        )
    return found


def release_dead_claims(desk: Desk) -> None:
    """Release the claims of exited processes. Cost: one check per process that has a claim."""
    refresh_urgency(desk)
    living: dict[str, bool] = {}
    desk.database.execute("INSERT OR REPLACE INTO notes VALUES ('looked', ?)", (desk.now_ms,))
    for claim_ in desk.ask(_HELD):
        process = sessions.read_process(claim_["process"] or "")
        if process is None:
            continue
        if living.setdefault(claim_["process"], lives(process)):
            continue
        task = desk.find(claim_["node"])
        _end(desk, task, "released", _requeued(task))
        desk.tell("task.released", claim_["node"], [])
