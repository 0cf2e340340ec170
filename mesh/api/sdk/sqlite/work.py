"""Task operations on a task file: claiming, finishing, and freeing the claims of dead processes."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator
from typing import Any, Final

from capability.ids import NONCE_BYTES, WorknodeId
from capability.values import TAG_PAIRS
from mesh.api.sdk.sqlite.eligibility import assigned_to_others, describe, is_offered, obstacle
from mesh.api.sdk.sqlite.views import ROOT, Transaction, session_label
from mesh.api.sdk.sqlite.worknodes import apply, is_open, refresh_urgency
from mesh.core import sessions
from mesh.core.errors import Conflict, Precondition, UsageError
from mesh.core.json_values import RESULT_MARK, result_mark
from mesh.core.writes import Append, SetRegister
from mesh.observe.processes import is_running
from mesh.worknode.backlog.task import RETRY_MS_MAX
from mesh.worknode.lifecycle.obstacles import column_of
from mesh.worknode.lifecycle.status import RETRIES_DEFAULT
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.task_state import STARTED
from mesh.worknode.syntax.text import id_text, instant_value, iso, parse_duration

#: Tasks that are ready unless deferred. The terms match the index `worknodes_free` exactly.
_READY: Final = """
SELECT w.* FROM worknodes AS w
WHERE w.urgency IS NOT NULL AND w.holder IS NULL AND w.status IN ('pending', 'ready')
    AND w.not_before <= ? AND coalesce(w.expires > ?, 1) AND NOT EXISTS (
        SELECT 1 FROM waits JOIN worknodes AS o ON o.id = waits.other
        WHERE waits.node = w.id AND o.is_open)
ORDER BY w.urgency, w.number
"""


# -- queries ------------------------------------------------------------------------------------


def _matching(
    tx: Transaction, args: dict[str, Any], statement: str, *values: object
) -> Iterator[sqlite3.Row]:
    """
    Yield the rows of the task query *statement* that pass the filters in *args*.

    A task must be in the subtree `under`, and require no skills beyond those in `skills`.
    """
    subtree = tx.resolve_subtree(args["under"]) if args["under"] else ROOT
    below = None if subtree == ROOT else tx.below(subtree)
    listed = args["skills"]
    skills = None if listed is None else {skill.strip() for skill in listed.split(",")}
    # A task file has no gates, so it has no validation tasks to offer.
    for row in () if args["checks"] else tx.database.execute(statement, values):
        if below is not None and row["id"] not in below:
            continue
        if skills is None or skills.issuperset(json.loads(row["fields"]).get("skills", ())):
            yield row


def ready(tx: Transaction, args: dict[str, Any]) -> Any:
    """List the ready tasks, most urgent first; with `claim`, claim the first."""
    offered = (
        row["id"]
        for row in _matching(tx, args, _READY, tx.now_ms, tx.now_ms)
        if is_offered(tx, row, respect_assignees=args["respect_assignees"])
    )
    if args["claim"]:
        best = next(offered, None)
        return None if best is None else _insert_claim(tx, best)
    return [tx.view(node) for _, node in zip(range(args["limit"]), offered, strict=False)]


def backlog(tx: Transaction, args: dict[str, Any]) -> dict[str, int]:
    """
    Count the unfinished tasks by state: ready, claimed, deferred, waiting or stuck.

    A task is waiting if it depends on other work or is reserved for its assignees, and stuck if it
    needs a person.
    """
    counts = dict.fromkeys(("ready", "claimed", "later", "waiting", "stuck"), 0)
    statement = "SELECT * FROM worknodes WHERE urgency IS NOT NULL AND is_open"
    for row in _matching(tx, args, statement):
        wait = obstacle(tx, row)
        if wait is None:
            is_free = is_offered(tx, row, respect_assignees=args["respect_assignees"])
            counts["ready" if is_free else "waiting"] += 1
        else:
            counts["claimed" if row["holder"] is not None else column_of(wait)] += 1
    return counts


def show(tx: Transaction, args: dict[str, Any]) -> Any:
    """Return an item as a JSON object; for a task, include its claim and dependencies."""
    row = tx.find(args["node"])
    if row["kind"] not in CLAIMABLE:
        return tx.view(row["id"])
    wait = obstacle(tx, row)
    needed_by = [
        link["node"] for link in tx.query("SELECT node FROM waits WHERE other = ?", row["id"])
    ]
    took = tx.scalar(
        "SELECT (ended - since + 500) / 1000 FROM claims WHERE number = ?", row["result"]
    )
    return {
        **tx.task_view(row["id"]),
        "why": describe(wait) if wait else None,
        "waits_for": [id_text(blocker) for blocker in wait.on] if wait else [],
        "needed_by": [node for node in needed_by if node != row["parent"]],
        "took_s": took,
        "expected_s": None,
    }


# -- holding ------------------------------------------------------------------------------------


def _own_claim(tx: Transaction, node: str) -> sqlite3.Row | None:
    """Return the calling agent's latest claim on a task, active or not; None if there is none."""
    rows = tx.query(
        "SELECT * FROM claims WHERE node = ? AND session = ? ORDER BY attempt DESC LIMIT 1",
        *(node, tx.session),
    )
    return rows[0] if rows else None


def _already_claimed_error(tx: Transaction, row: sqlite3.Row) -> Conflict:
    session = tx.scalar("SELECT session FROM claims WHERE number = ?", row["holder"])
    state = f"claimed by {session_label(session)}" if session is not None else row["status"]
    return Conflict(
        f"you do not have the claim: task {row['id'][:8]} is {state}",
        hint="take another task: ready()",
    )


def _require_claim_not_lost(tx: Transaction, row: sqlite3.Row) -> None:
    own = _own_claim(tx, row["id"])
    if own is not None and own["number"] != row["holder"]:
        raise Conflict(
            f"your claim on {row['id'][:8]} has ended: {own['fate']}",
            hint="stop working on it; if the work is finished, you can still submit it: done()",
        )


def _insert_claim(tx: Transaction, node: str) -> Any:
    """Record the calling agent's claim on an unclaimed task, and return the task."""
    last = tx.scalar("SELECT max(attempt) FROM claims WHERE node = ?", node) or 0
    cursor = tx.database.execute(
        "INSERT INTO claims (node, session, process, attempt, since, fate)"
        " VALUES (?, ?, ?, ?, ?, 'holds')",
        (node, tx.session, tx.process, last + 1, tx.now_ms),
    )
    tx.database.execute(
        "UPDATE worknodes SET holder = ?, status = 'claimed', is_open = 1 WHERE id = ?",
        (cursor.lastrowid, node),
    )
    tx.record_event("task.claimed", node, last + 1)
    return tx.task_view(node)


def claim(tx: Transaction, args: dict[str, Any]) -> Any:
    """Claim a task for the calling agent, so that no other agent can take it."""
    row = tx.find(args["node"])
    if row["kind"] not in CLAIMABLE:
        raise Precondition(
            f"the item {row['id'][:8]} is a {row['kind']}, and only tasks can be claimed"
        )
    own = _own_claim(tx, row["id"])
    if own is not None and own["number"] == row["holder"]:
        return tx.task_view(row["id"])
    if row["holder"] is not None:
        raise _already_claimed_error(tx, row)
    wait = obstacle(tx, row)
    if wait is not None and wait.is_marked and (names := assigned_to_others(tx, row)):
        raise Conflict(
            f"someone else has started this task: {row['id'][:8]} {wait.why}, "
            f"by {', '.join(names)}",
            hint="take another task, or call release() on this one if its assignee has stopped",
        )
    if wait is not None and not wait.may_claim:
        raise Precondition(
            f"the task is not ready to be claimed: {row['id'][:8]} {describe(wait)}",
            hint="take another task: ready()",
        )
    return _insert_claim(tx, row["id"])


def renew(tx: Transaction, args: dict[str, Any]) -> Any:
    """Return the task, or raise Conflict if the calling agent's claim on it has ended."""
    row = tx.find(args["node"])
    _require_claim_not_lost(tx, row)
    return tx.task_view(row["id"])


def progress(tx: Transaction, args: dict[str, Any]) -> Any:
    """Record a task's progress and a note. Raises Conflict if the agent's claim has ended."""
    row = tx.find(args["node"])
    _require_claim_not_lost(tx, row)
    node = WorknodeId(bytes(NONCE_BYTES))
    writes: list[Any] = [SetRegister(node, 0, "progress", args["percent"])]
    apply(tx, row["id"], [*writes, *_note(node, args)])
    return tx.task_view(row["id"])


def _note(node: WorknodeId, args: dict[str, Any]) -> list[Any]:
    return (
        [Append(node, 0, "comments", (TAG_PAIRS, ("text", args["note"])))] if args["note"] else []
    )


def _end(tx: Transaction, row: sqlite3.Row, fate: str, status: str, *, not_before: int = 0) -> None:
    """End the task's current claim with the outcome *fate*, and set the task's *status*."""
    tx.database.execute(
        "UPDATE claims SET fate = ?, ended = ? WHERE number = ?", (fate, tx.now_ms, row["holder"])
    )
    tx.database.execute(
        "UPDATE worknodes SET holder = NULL, status = ?, is_open = ?, not_before = ? WHERE id = ?",
        (status, is_open(row["kind"], status), not_before, row["id"]),
    )


def _requeued(row: sqlite3.Row) -> str:
    """Return the status that a task reverts to when its claim is released or its attempt fails."""
    return "blocked" if row["status"] == "blocked" else "pending"


def release(tx: Transaction, args: dict[str, Any]) -> Any:
    """Release the claim on a task, so that other agents can take it."""
    row = tx.find(args["node"])
    if row["holder"] is None and row["status"] not in STARTED:
        raise Precondition(
            f"nothing to release: no agent has claimed {row['id'][:8]}",
            hint="agents() lists the claims",
        )
    own = _own_claim(tx, row["id"])
    is_own = row["holder"] is None or (own is not None and own["number"] == row["holder"])
    if not args["force"] and not is_own:
        raise _already_claimed_error(tx, row)
    _end(tx, row, "released", _requeued(row))
    tx.record_event("task.released", row["id"], [])
    node = WorknodeId(bytes(NONCE_BYTES))
    writes = _note(node, args)
    if args["later"]:
        until_ms = tx.now_ms + 1000 * parse_duration(args["later"])
        writes.append(SetRegister(node, 0, "not_before", instant_value(until_ms)))
    if writes:
        apply(tx, row["id"], writes)
    return tx.task_view(row["id"])


# -- ending -------------------------------------------------------------------------------------


def done(tx: Transaction, args: dict[str, Any]) -> Any:
    """Complete a task with the calling agent's result, claiming it first if it is unclaimed."""
    if args["claim_next"]:
        raise UsageError(
            "a SQLite task file does not support claim_next",
            hint="claim the next task in a separate call: ready(claim=True)",
        )
    row = tx.find(args["node"])
    if row["status"] == "blocked":
        raise Precondition(
            f"task {row['id'][:8]} is marked as blocked, so it cannot be finished",
            hint="release it, or change its status",
        )
    own = _own_claim(tx, row["id"])
    if own is None or own["is_delivered"]:
        claim(tx, args)
        row, own = tx.find(row["id"]), _own_claim(tx, row["id"])
        assert own is not None, "it has just been claimed"
    tx.database.execute(
        "UPDATE claims SET is_delivered = 1, ended = ?, result = ? WHERE number = ?",
        (tx.now_ms, (args["result"] or "").strip() or None, own["number"]),
    )
    # If a task was done twice, the first result wins.
    if row["result"] is None:
        _end(tx, row, "completed", "completed")
        tx.database.execute(
            "UPDATE worknodes SET result = ? WHERE id = ?", (own["number"], row["id"])
        )
        mark = result_mark(args["result"], args["result_type"], is_stripped=True)
        tx.set_hidden(row["id"], RESULT_MARK, mark)
        tx.record_event("task.completed", row["id"], own["attempt"])
    return tx.task_view(row["id"])


def fail(tx: Transaction, args: dict[str, Any]) -> Any:
    """Record a failed attempt at a task; it is retried after a delay while retries remain."""
    row = tx.find(args["node"])
    _require_claim_not_lost(tx, row)
    own = _own_claim(tx, row["id"])
    if own is None:
        raise _already_claimed_error(tx, row)
    failures = row["failures"] + 1
    retries = json.loads(row["fields"]).get("max_retries", RETRIES_DEFAULT)
    pause_ms = min(1000 * failures**4, RETRY_MS_MAX)
    is_over = failures > retries or args["final"]
    _end(
        tx,
        row,
        "failed",
        "failed" if is_over else _requeued(row),
        not_before=tx.now_ms + pause_ms,
    )
    tx.database.execute("UPDATE worknodes SET failures = ? WHERE id = ?", (failures, row["id"]))
    tx.database.execute(
        "UPDATE claims SET result = ? WHERE number = ?", (args["reason"], own["number"])
    )
    tx.record_event("task.failed", row["id"], own["attempt"])
    return {**tx.task_view(row["id"]), "known": []}


# -- agents -------------------------------------------------------------------------------------

_HELD: Final = """
SELECT w.id, c.* FROM worknodes AS w JOIN claims AS c ON c.number = w.holder
WHERE w.holder IS NOT NULL ORDER BY w.urgency, w.number
"""


def agents(tx: Transaction, _: dict[str, Any]) -> Any:
    """List the agents and the tasks that they are working on."""
    views = []
    for claim_ in tx.query(_HELD):
        view = tx.view(claim_["node"])
        views.append(
            {
                "agent": None,
                "name": session_label(claim_["session"]),
                "session": claim_["session"] or None,
                "node": tx.name,
                "state": "working",
                "task": {key: view[key] for key in ("id", "short", "title", "status")},
                "region": None,
                "progress": view["fields"].get("progress"),
                "since": iso(claim_["since"]),
                "lease": "held",
            }
        )
    return views


def release_dead_claims(tx: Transaction) -> None:
    """
    Release the task claims of agents whose OS process has exited.

    Cost: one check per process that has a claim.
    """
    refresh_urgency(tx)
    alive: dict[str, bool] = {}
    tx.database.execute("INSERT OR REPLACE INTO notes VALUES ('looked', ?)", (tx.now_ms,))
    for claim_ in tx.query(_HELD):
        process = sessions.read_process(claim_["process"] or "")
        if process is None:
            continue
        if claim_["process"] not in alive:
            alive[claim_["process"]] = is_running(process)
        if alive[claim_["process"]]:
            continue
        task = tx.find(claim_["node"])
        _end(tx, task, "released", _requeued(task))
        tx.record_event("task.released", claim_["node"], [])
