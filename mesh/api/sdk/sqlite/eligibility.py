"""Which tasks in a task file are ready, by the rules of `mesh.worknode.lifecycle.obstacles`."""

from __future__ import annotations

import getpass
import json
import sqlite3
from collections.abc import Iterator
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from capability.ids import WorknodeId
from crdt.classes import frozen
from mesh.core import sessions
from mesh.worknode.lifecycle.obstacles import (
    Obstacle,
    WaitReason,
    inherited_dependencies,
    inherited_obstacle,
    own_obstacle,
)
from mesh.worknode.lifecycle.stage import END_STAGES, Stage, stage_by_obstacle
from mesh.worknode.state.task_state import ENDED
from mesh.worknode.syntax.fuzzy_match import searchable
from mesh.worknode.syntax.text import id_bytes, id_text, parse_nanoseconds

if TYPE_CHECKING:
    from mesh.api.sdk.sqlite.views import Transaction

_OPEN_NEEDS: Final = """
SELECT o.id FROM waits JOIN worknodes AS o ON o.id = waits.other
WHERE waits.node = ? AND o.is_open
"""
_OPEN_LINKS: Final = """
SELECT o.id FROM links JOIN worknodes AS o ON o.id = links.other
    WHERE links.node = :id AND name = 'depends_on' AND o.is_open
UNION SELECT o.id FROM links JOIN worknodes AS o ON o.id = links.node
    WHERE links.other = :id AND name = 'blocks' AND o.is_open
EXCEPT SELECT other FROM links WHERE node = :id AND name = 'waived'
"""
_NEEDED_BY: Final = """
SELECT node FROM links WHERE other = :id AND name = 'depends_on'
UNION SELECT other FROM links WHERE node = :id AND name = 'blocks'
"""


def _id(text: str) -> WorknodeId:
    parsed = id_bytes(text)
    assert parsed is not None, "the file stores full ids"
    return parsed


@frozen
class _Graph:
    tx: Transaction

    def parent(self, node: WorknodeId) -> WorknodeId | None:
        parent = self.tx.scalar("SELECT parent FROM worknodes WHERE id = ?", id_text(node))
        return _id(parent) if parent else None

    def needed_by(self, node: WorknodeId) -> list[WorknodeId]:
        return [_id(row[0]) for row in self.tx.database.execute(_NEEDED_BY, {"id": id_text(node)})]

    def subtree(self, node: WorknodeId) -> Iterator[WorknodeId]:
        return map(_id, self.tx.below(id_text(node)))


def obstacle(tx: Transaction, task: sqlite3.Row) -> Obstacle | None:
    """Return the reason why the task is not offered to any agent now; None if it is ready."""
    needs = () if task["status"] in ENDED else tx.query(_OPEN_NEEDS, task["id"])
    if needs:
        return Obstacle(
            WaitReason.DEPENDENCIES, "waits for", tuple(_id(row["id"]) for row in needs)
        )
    own = own_obstacle(
        task["status"],
        is_claimed=task["holder"] is not None,
        expires_ms=task["expires"],
        retry_ms=task["not_before"],
        now_ms=tx.now_ms,
    )
    return own or next(filter(None, _inherited(tx, task)), None)


def _inherited(tx: Transaction, task: sqlite3.Row) -> Iterator[Obstacle | None]:
    for ancestor in _ancestors(tx, task):
        ancestor_id = _id(ancestor["id"])
        status = ancestor["status"]
        not_before = json.loads(ancestor["fields"]).get("not_before")
        yield inherited_obstacle(
            ancestor_id,
            status,
            is_paused=status == "paused",
            not_before_ms=parse_nanoseconds(not_before) // 1_000_000 if not_before else 0,
            now_ms=tx.now_ms,
        )
        if ancestor["is_open"] or ancestor["urgency"] is None:
            rows = tx.database.execute(_OPEN_LINKS, {"id": ancestor["id"]})
            needs = [_id(row[0]) for row in rows]
            yield inherited_dependencies(_Graph(tx), _id(task["id"]), ancestor_id, needs)


def _ancestors(tx: Transaction, row: sqlite3.Row) -> Iterator[sqlite3.Row]:
    while row["parent"]:
        [row] = tx.query("SELECT * FROM worknodes WHERE id = ?", row["parent"])
        yield row


def stage(tx: Transaction, row: sqlite3.Row) -> Stage | None:
    """Return a task's lifecycle stage, such as ready or running; None if the row is not a task."""
    if row["urgency"] is None:
        return None
    if row["holder"] is not None:
        return Stage.RUNNING
    return END_STAGES.get(row["status"]) or stage_by_obstacle(obstacle(tx, row))


def assigned_to_others(tx: Transaction, task: sqlite3.Row) -> list[str]:
    """Return the task's assignees, or an empty list if the calling agent is one of them."""
    assignees: list[str] = json.loads(task["fields"]).get("assignees", [])
    names = {sessions.label(tx.session)}
    with suppress(OSError, KeyError):
        names.add(getpass.getuser())
    return assignees if {*map(searchable, names)}.isdisjoint(map(searchable, assignees)) else []


def is_offered(tx: Transaction, task: sqlite3.Row, *, respect_assignees: bool) -> bool:
    """Whether the calling agent is offered the task: it is ready and no assignment excludes it."""
    if obstacle(tx, task) is not None:
        return False
    if not assigned_to_others(tx, task):
        return True
    lineage = (json.loads(row["fields"]) for row in (task, *_ancestors(tx, task)))
    settings = (fields["respect_assignees"] for fields in lineage if "respect_assignees" in fields)
    return not next(settings, respect_assignees)


def describe(obstacle: Obstacle) -> str:
    """Format the reason why a task is not ready, with the ids of up to three blocking items."""
    return f"{obstacle.why} {', '.join(map(id_text, obstacle.on[:3]))}".rstrip()
