"""Work on tasks in a file: one takes each, and what a process held that has ended is free again."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator
from typing import Any, Final

from capability.ids import NONCE_BYTES, WorknodeId
from capability.values import TAG_PAIRS
from mesh.api.sdk.sqlite.views import ROOT, Desk, called
from mesh.api.sdk.sqlite.worknodes import apply, is_open
from mesh.core import sessions
from mesh.core.errors import Conflict, Precondition, UsageError
from mesh.core.writes import Append, SetRegister
from mesh.observe.processes import lives
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.task import RETRIES_DEFAULT, RETRY_MS_MAX, WaitReason, Waits
from mesh.worknode.task_state import ENDED, FREE, MARKS
from mesh.worknode.text import instant_value, iso, parse_duration

#: What is ready, but for its time. The terms of `worknodes_free` stand as they do there.
_READY: Final = """
SELECT w.id, w.fields FROM worknodes AS w
WHERE w.urgency IS NOT NULL AND w.holder IS NULL AND w.status IN ('pending', 'ready')
    AND w.not_before <= ? AND coalesce(w.expires > ?, 1) AND NOT EXISTS (
        SELECT 1 FROM waits JOIN worknodes AS o ON o.id = waits.other
        WHERE waits.node = w.id AND o.is_open)
ORDER BY w.urgency, w.number
"""
_OPEN_NEEDS: Final = """
SELECT o.id FROM waits JOIN worknodes AS o ON o.id = waits.other WHERE waits.node = ? AND o.is_open
"""


# -- what is to be done -------------------------------------------------------------------------


def _chosen(desk: Desk, given: dict[str, Any], statement: str, *values: object) -> Iterator[str]:
    """Tasks below `under` that ask for no skill but `skills`."""
    place = desk.place(given["under"]) if given["under"] else ROOT
    below = None if place == ROOT else desk.below(place)
    known = given["skills"]
    skills = None if known is None else {word.strip() for word in known.split(",")}
    for row in desk.database.execute(statement, values):
        if below is not None and row["id"] not in below:
            continue
        if skills is None or skills.issuperset(json.loads(row["fields"]).get("skills", ())):
            yield row["id"]


def ready(desk: Desk, given: dict[str, Any]) -> Any:
    """What can be started now, the most urgent first; with `claim` the best is taken."""
    offered = _chosen(desk, given, _READY, desk.now_ms, desk.now_ms)
    if given["claim"]:
        best = next(offered, None)
        return None if best is None else _take(desk, best)
    return [desk.view(node) for _, node in zip(range(given["limit"]), offered, strict=False)]


def backlog(desk: Desk, given: dict[str, Any]) -> dict[str, int]:
    """How much there is to do."""
    found = dict.fromkeys(("ready", "claimed", "later", "waiting", "stuck"), 0)
    statement = "SELECT * FROM worknodes WHERE urgency IS NOT NULL AND is_open"
    for node in _chosen(desk, given, statement):
        row = desk.find(node)
        if row["holder"] is not None:
            found["claimed"] += 1
            continue
        waits, needs = _waits(desk, row)
        put_off = row["not_before"] > desk.now_ms and row["status"] in FREE
        found["waiting" if needs else "later" if put_off else "stuck" if waits else "ready"] += 1
    return found


def _waits(desk: Desk, row: sqlite3.Row) -> tuple[Waits | None, list[str]]:
    """Why a task cannot be started now, None if it can; and what it waits for."""
    needs = [other["id"] for other in desk.ask(_OPEN_NEEDS, row["id"])]
    if row["status"] in ENDED:
        return Waits(WaitReason.ENDED, f"is {row['status']}"), []
    if needs:
        return Waits(WaitReason.DEPENDENCIES, f"waits for {', '.join(needs[:3])}"), needs
    if row["holder"] is not None:
        return Waits(WaitReason.CLAIMED, "is claimed"), []
    if row["status"] not in FREE:
        reason = WaitReason.MARKED if row["status"] in MARKS else WaitReason.STATUS
        return Waits(reason, f"is {row['status']}"), []
    if row["expires"] is not None and row["expires"] <= desk.now_ms:
        return Waits(WaitReason.EXPIRED, "is expired"), []
    if row["not_before"] > desk.now_ms:
        left_s = (row["not_before"] - desk.now_ms) / 1000
        return Waits(WaitReason.DEFERRED, f"is put off for {left_s:.0f} s"), []
    return None, []


def show(desk: Desk, given: dict[str, Any]) -> Any:
    """One Worknode; of a task also who holds it, and what it waits for."""
    row = desk.find(given["node"])
    if row["kind"] not in CLAIMABLE:
        return desk.view(row["id"])
    waits, needs = _waits(desk, row)
    needed_by = [
        each["node"] for each in desk.ask("SELECT node FROM waits WHERE other = ?", row["id"])
    ]
    took = desk.one(
        "SELECT (ended - since + 500) / 1000 FROM claims WHERE number = ?", row["result"]
    )
    return {
        **desk.task_view(row["id"]),
        "why": waits.why if waits else None,
        "waits_for": needs,
        "needed_by": [node for node in needed_by if node != row["parent"]],
        "took_s": took,
        "expected_s": None,
    }


# -- holding ------------------------------------------------------------------------------------


def _own(desk: Desk, node: str) -> sqlite3.Row | None:
    """The caller's last claim on a task."""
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
    """Claim a task that is free."""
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
    """Take a task, so that nobody else does it."""
    row = desk.find(given["node"])
    if row["kind"] not in CLAIMABLE:
        raise Precondition(f"{row['id'][:8]} is a {row['kind']}, and only tasks are claimed")
    own = _own(desk, row["id"])
    if own is not None and own["number"] == row["holder"]:
        return desk.task_view(row["id"])
    if row["holder"] is not None:
        raise _held(desk, row)
    waits, _ = _waits(desk, row)
    # Whoever names a task that has failed lately wants to try it now, and a mark claims nothing.
    if waits is not None and waits.reason not in {WaitReason.DEFERRED, WaitReason.MARKED}:
        raise Precondition(f"{row['id'][:8]} {waits.why}", hint="take another: ready()")
    return _take(desk, row["id"])


def renew(desk: Desk, given: dict[str, Any]) -> Any:
    """Whether the caller's claim holds."""
    row = desk.find(given["node"])
    _refuse_lost(desk, row)
    return desk.task_view(row["id"])


def progress(desk: Desk, given: dict[str, Any]) -> Any:
    """Percent and a note; whoever has lost the task is told instead."""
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
    """Nobody holds the task now."""
    desk.database.execute(
        "UPDATE claims SET fate = ?, ended = ? WHERE number = ?", (fate, desk.now_ms, row["holder"])
    )
    desk.database.execute(
        "UPDATE worknodes SET holder = NULL, status = ?, is_open = ?, not_before = ? WHERE id = ?",
        (status, is_open(row["kind"], status), not_before, row["id"]),
    )


def release(desk: Desk, given: dict[str, Any]) -> Any:
    """Give a task back, so that others are offered it."""
    row, own = desk.find(given["node"]), _own(desk, given["node"])
    if row["holder"] is None and row["status"] not in MARKS:
        raise Precondition(f"nobody holds {row['id'][:8]}", hint="agents() says who holds what")
    own = _own(desk, row["id"])
    is_own = row["holder"] is None or (own is not None and own["number"] == row["holder"])
    if not given["force"] and not is_own:
        raise _held(desk, row)
    _end(desk, row, "released", "pending")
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
    """Deliver the caller's work; a free task is claimed and finished in one."""
    if given["claim_next"]:
        raise UsageError("a file of tasks has no claim_next", hint="ask for it: ready(claim=True)")
    row = desk.find(given["node"])
    own = _own(desk, row["id"])
    if own is None or own["is_delivered"]:
        claim(desk, given)
        row, own = desk.find(row["id"]), _own(desk, row["id"])
        assert own is not None, "it has just been claimed"
    desk.database.execute(
        "UPDATE claims SET is_delivered = 1, ended = ?, result = ? WHERE number = ?",
        (desk.now_ms, (given["result"] or "").strip() or None, own["number"]),
    )
    # Of work that was done twice the first result stands.
    if row["result"] is None:
        _end(desk, row, "completed", "completed")
        desk.database.execute(
            "UPDATE worknodes SET result = ? WHERE id = ?", (own["number"], row["id"])
        )
        desk.tell("task.completed", row["id"], own["attempt"])
    return desk.task_view(row["id"])


def fail(desk: Desk, given: dict[str, Any]) -> Any:
    """Say that it cannot be done this way; it is offered again after a while."""
    row = desk.find(given["node"])
    _refuse_lost(desk, row)
    own = _own(desk, row["id"])
    if own is None:
        raise _held(desk, row)
    failures = row["failures"] + 1
    tries = json.loads(row["fields"]).get("max_retries", RETRIES_DEFAULT)
    pause_ms = min(1000 * failures**4, RETRY_MS_MAX)
    is_over = failures > tries
    _end(desk, row, "failed", "failed" if is_over else "pending", not_before=desk.now_ms + pause_ms)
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
    """Who works on what."""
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


def give_back(desk: Desk) -> None:
    """Free what processes held that have ended. Cost: a look at each process that holds a task."""
    living: dict[str, bool] = {}
    desk.database.execute("INSERT OR REPLACE INTO notes VALUES ('looked', ?)", (desk.now_ms,))
    for claim_ in desk.ask(_HELD):
        process = sessions.read_process(claim_["process"] or "")
        if process is None:
            continue
        if living.setdefault(claim_["process"], lives(process)):
            continue
        _end(desk, desk.find(claim_["node"]), "released", "pending")
        desk.tell("task.released", claim_["node"], [])
