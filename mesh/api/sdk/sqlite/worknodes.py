"""Creating, listing and updating items in a SQLite task file, with the fields of a mesh."""

from __future__ import annotations

import json
import os
import sqlite3
from collections.abc import Iterable, Mapping
from typing import Any, Final

from capability.ids import NONCE_BYTES, NodeKey, WorknodeId
from mesh.api.sdk.errors import log_warning
from mesh.api.sdk.sqlite.views import ROOT, Transaction, session_label
from mesh.core.errors import Precondition, UsageError
from mesh.core.json_values import checked_input
from mesh.core.writes import AddToSet, Append, Create, Increment, RemoveFromSet, SetRegister, Write
from mesh.operations.arguments import any_of
from mesh.operations.local_time import LocalZone
from mesh.operations.shorthands import changes_of
from mesh.worknode.backlog.task import SETTLED
from mesh.worknode.backlog.urgency import PRIORITY_DEFAULT, urgency_of
from mesh.worknode.items.compose import check_expected, create_writes, shared_key, update_writes
from mesh.worknode.items.kinds import BUILT_IN_KINDS, KindRegistry
from mesh.worknode.items.parsing import ParseContext
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.task_state import ENDED, FREE
from mesh.worknode.swarms.inputs import INPUT
from mesh.worknode.syntax.fuzzy_match import choice_of, unaccented
from mesh.worknode.syntax.text import id_bytes, id_text, iso, node_of, parse_nanoseconds, to_json

#: Fields that only a running node can enforce.
_UNSUPPORTED_FIELDS: Final = frozenset(
    {"max_duration", "region", "tasks_max", "agents_max", "depth_max", "capacity"}
)
_RANK_MS: Final = 60_000
_LINKS: Final = ("depends_on", "blocks", "waived")
_NOBODY: Final = NodeKey(bytes(32))
_MESH_OF_FILE: Final = WorknodeId(bytes(16))

_PATH_EXISTS: Final = """
WITH RECURSIVE way (id) AS (
    SELECT ? UNION SELECT waits.other FROM waits JOIN way ON waits.node = way.id)
SELECT 1 FROM way WHERE id = ?
"""


def _parse_context(tx: Transaction) -> ParseContext:
    def find(text: str) -> WorknodeId:
        parsed = id_bytes(tx.find(text)["id"])
        assert parsed is not None, "ids are written by this module"
        return parsed

    return ParseContext(KindRegistry(), tx.now_ms, LocalZone(), find, log_warning, is_strict=True)


def create(tx: Transaction, args: dict[str, Any]) -> Any:
    """Create an item; if its parent has a child with the same idempotency `key`, return that."""
    if args["tenant"] is not None or args["lock"] is not None:
        raise Precondition(
            "a SQLite task file has neither tenants nor locks",
            hint="move the tasks into a mesh first: mesh migrate",
        )
    fields = changes_of(args, session_label(tx.session), is_create=True).initial()
    parent = tx.resolve_subtree(args["under"])
    composed = create_writes(
        _parse_context(tx),
        author=_NOBODY,
        parent=id_bytes(parent) or _MESH_OF_FILE,
        kind=args["kind"],
        title=args["title"],
        fields=fields,
        key=None if args["key"] is None else shared_key(args["key"]),
        nonce=os.urandom(NONCE_BYTES) if args["key"] is None else None,
        after=[id_bytes(tx.find(other)["id"]) or WorknodeId(b"") for other in args["after"]],
    )
    node = id_text(composed.node)
    existed = tx.scalar("SELECT 1 FROM worknodes WHERE id = ?", node) is not None
    if not existed:
        creation = composed.writes[0]
        assert isinstance(creation, Create), "a create comes first"
        status = BUILT_IN_KINDS[creation.kind].field("status")
        # `apply` computes the urgency; a non-NULL value first marks the row as a task.
        urgency = tx.now_ms if creation.kind in CLAIMABLE else None
        tx.database.execute(
            "INSERT INTO worknodes (id, parent, kind, status, is_open, urgency, fields, created,"
            " created_by, updated, updated_by) VALUES (?, ?, ?, ?, 0, ?, '{}', ?, ?, ?, ?)",
            (
                *(node, parent, creation.kind, status and status.default, urgency),
                *(tx.now_ms, tx.session or None) * 2,
            ),
        )
        tx.record_event("node.created", node, creation.kind)
        apply(tx, node, composed.writes[1:])
        if args["input"] is not None:
            tx.set_hidden(node, INPUT, checked_input(args["input"]))
    return {**tx.view(node), "existed": existed}


def update(tx: Transaction, args: dict[str, Any]) -> Any:
    """Update an item: set fields, and add or remove members of set-valued fields."""
    row = tx.find(args["node"])
    changes, add, remove = changes_of(args, session_label(tx.session))
    node = id_bytes(row["id"]) or WorknodeId(b"")
    fields = json.loads(row["fields"])
    for name, expected in args["expect"]:
        current = row["status"] if name == "status" else fields.get(name)
        check_expected(BUILT_IN_KINDS[row["kind"]], name, expected, current, _parse_context(tx))
    writes = update_writes(
        _parse_context(tx), row["kind"], node, set=changes, add=add, remove=remove
    )
    if not writes and not changes:
        raise UsageError("nothing to update", hint="use --set, --add or --remove")
    set_fields = {field.name for field in BUILT_IN_KINDS[row["kind"]].fields if field.type == "set"}
    apply(tx, row["id"], writes, emptied=set_fields & changes.keys())
    return tx.view(row["id"])


def apply(
    tx: Transaction, node: str, writes: Iterable[Write], *, emptied: Iterable[str] = ()
) -> None:
    """
    Apply field *writes* to the item *node* in the SQLite file, and record an update event.

    The set-valued fields named in *emptied* are cleared first.
    """
    row = tx.query("SELECT * FROM worknodes WHERE id = ?", node)[0]
    fields: dict[str, Any] = json.loads(row["fields"])
    status = row["status"]
    names = list(emptied)
    for name in names:
        fields.pop(name, None)
        tx.database.execute("DELETE FROM links WHERE node = ? AND name = ?", (node, name))
    for write in writes:
        assert not isinstance(write, Create), "the item exists already"
        name = getattr(write, "name", "")
        names.append(name)
        if name in _UNSUPPORTED_FIELDS or (name == "expires_after" and row["kind"] == "swarm"):
            raise Precondition(
                f"a SQLite task file cannot enforce the setting {name!r}",
                hint="move the tasks into a mesh first: mesh migrate",
            )
        if name == "status" and isinstance(write, SetRegister):
            status = _set_status(tx, row, str(write.value or "pending"))
        else:
            _change(tx, fields, write)
            _update_links(tx, node, write)
    fields = {name: value for name, value in fields.items() if value not in (None, [])}
    _store(tx, row, fields, status)
    tx.record_event("node.updated", node, list(dict.fromkeys(names)))


def _change(tx: Transaction, fields: dict[str, Any], write: Write) -> None:
    name = getattr(write, "name", "")
    value = to_json(getattr(write, "value", None))
    match write:
        case AddToSet():
            fields[name] = sorted(
                [*(member for member in fields.get(name, ()) if member != value), value], key=str
            )
        case RemoveFromSet():
            fields[name] = [member for member in fields.get(name, ()) if member != value]
        case Append():
            record = {"at": iso(tx.now_ms), "author": session_label(tx.session), **value}
            fields[name] = [*fields.get(name, ()), record]
        case Increment():
            fields[name] = fields.get(name, 0) + write.amount
        case _:
            fields[name] = value


def _update_links(tx: Transaction, node: str, write: Write) -> None:
    """Copy a write to a dependency field into the `links` table, rejecting a dependency cycle."""
    if not isinstance(write, AddToSet | RemoveFromSet) or write.name not in _LINKS:
        return
    other = id_text(node_of(write.value) or WorknodeId(b""))
    if isinstance(write, RemoveFromSet):
        tx.database.execute(
            "DELETE FROM links WHERE node = ? AND name = ? AND other = ?", (node, write.name, other)
        )
        return
    dependant, needed = (other, node) if write.name == "blocks" else (node, other)
    if write.name != "waived" and tx.scalar(_PATH_EXISTS, needed, dependant):
        raise Precondition(
            "this dependency would form a cycle: the task would wait for itself",
            hint="remove one of these dependencies first",
        )
    tx.database.execute("INSERT OR IGNORE INTO links VALUES (?, ?, ?)", (node, write.name, other))


def _set_status(tx: Transaction, row: sqlite3.Row, status: str) -> str:
    """
    Apply a manual status change, and return *status*.

    Setting a task to an unclaimed or final status ends its claim and resets its failure count.
    """
    if row["urgency"] is not None and (status in FREE or status in ENDED):
        fate = "freed" if status in FREE else status
        tx.database.execute(
            "UPDATE claims SET fate = ?, ended = ? WHERE number = ?",
            (fate, tx.now_ms, row["holder"]),
        )
        tx.database.execute(
            "UPDATE worknodes SET holder = NULL, failures = 0, not_before = 0, result = CASE"
            " WHEN ? = 'completed' THEN result END WHERE number = ?",
            (status, row["number"]),
        )
    return status


def _store(
    tx: Transaction, row: sqlite3.Row, fields: Mapping[str, Any], status: str | None
) -> None:
    """Save an item's fields and status, and recompute derived columns such as its urgency."""
    is_task = row["kind"] in CLAIMABLE
    created_ms = _instant(fields.get("created_at")) or row["created"]
    lifetime_s = fields.get("expires_after")
    wait = _instant(fields.get("not_before"))
    urgency = _urgency(tx, row, fields) if is_task else None
    tx.database.execute(
        "UPDATE worknodes SET fields = ?, status = ?, is_open = ?, urgency = ?, expires = ?,"
        " not_before = coalesce(?, not_before), updated = ?, updated_by = ? WHERE number = ?",
        (
            json.dumps(fields, ensure_ascii=False),
            status,
            is_open(row["kind"], status),
            urgency,
            None if lifetime_s is None else created_ms + 1000 * lifetime_s,
            wait,
            tx.now_ms,
            tx.session or None,
            row["number"],
        ),
    )


def _urgency(tx: Transaction, row: sqlite3.Row, fields: Mapping[str, Any]) -> int:
    since_ms = _instant(fields.get("created_at")) or row["created"]
    priority = fields.get("priority", PRIORITY_DEFAULT)
    return urgency_of(since_ms, priority, _instant(fields.get("due")), tx.now_ms)


def refresh_urgency(tx: Transaction) -> None:
    """Recompute the time-dependent urgency that orders open tasks, at most once a minute."""
    if tx.now_ms - (tx.scalar("SELECT at FROM notes WHERE name = 'ranked'") or 0) < _RANK_MS:
        return
    tx.database.execute("INSERT OR REPLACE INTO notes VALUES ('ranked', ?)", (tx.now_ms,))
    for row in tx.query("SELECT * FROM worknodes WHERE urgency IS NOT NULL AND is_open"):
        if (urgency := _urgency(tx, row, json.loads(row["fields"]))) != row["urgency"]:
            update = "UPDATE worknodes SET urgency = ? WHERE number = ?"
            tx.database.execute(update, (urgency, row["number"]))


def is_open(kind: str, status: str | None) -> bool:
    """Whether an item of this type and status is unfinished, and so blocks its dependants."""
    if kind in CLAIMABLE:
        return status not in {"completed", "cancelled"}
    return bool(status) and status not in SETTLED


def _instant(text: str | None) -> int | None:
    return None if text is None else parse_nanoseconds(text) // 1_000_000


def list_(tx: Transaction, args: dict[str, Any]) -> Any:
    """List the items that match the filters in *args*, in creation order."""
    kinds = {KindRegistry().canonical_name(kind) for kind in any_of(args["kind"]) if kind}
    statuses = any_of(args["status"])
    query = unaccented(args["text"] or "")
    past = 0
    if args["past"]:
        past = tx.find(args["past"])["number"]
    below = None
    if args["under"] and (parent := tx.resolve_subtree(args["under"])) != ROOT:
        below = tx.below(parent)
    views: list[dict[str, Any]] = []
    for row in tx.query("SELECT * FROM worknodes WHERE number > ? ORDER BY number", past):
        if len(views) >= args["limit"]:
            break
        if kinds and row["kind"] not in kinds:
            continue
        if below is not None and row["id"] not in below:
            continue
        if statuses and not any(choice_of(status, [row["status"] or ""]) for status in statuses):
            continue
        view = tx.view(row["id"])
        text = f"{view['title']}\n{view['fields'].get('description', '')}"
        if query in unaccented(text):
            views.append(view)
    return views
