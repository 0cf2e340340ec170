"""Creating, listing and updating Worknodes in a task file, with the same fields as in a mesh."""

from __future__ import annotations

import json
import os
import sqlite3
from collections.abc import Iterable, Mapping
from typing import Any, Final

from capability.ids import NONCE_BYTES, NodeKey, WorknodeId
from mesh.api.sdk.errors import log_warning
from mesh.api.sdk.sqlite.views import ROOT, Desk, called
from mesh.core.errors import Precondition, UsageError
from mesh.core.writes import AddToSet, Append, Create, Increment, RemoveFromSet, SetRegister, Write
from mesh.operations.local_time import LocalZone
from mesh.operations.shorthands import changes_of
from mesh.worknode.compose import create_writes, refuse_other, shared_key, update_writes
from mesh.worknode.fuzzy_match import choice_of, unaccented
from mesh.worknode.kinds import SHIPPED, KindRegistry
from mesh.worknode.parsing import ParseContext
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.task import SETTLED
from mesh.worknode.task_state import ENDED, FREE
from mesh.worknode.text import id_bytes, id_text, iso, node_of, parse_nanoseconds, to_json
from mesh.worknode.urgency import PRIORITY_DEFAULT, urgency_of

#: Fields that only a running node can enforce.
_UNKEPT: Final = frozenset(
    {"max_duration", "region", "tasks_max", "agents_max", "depth_max", "capacity"}
)
_RANK_MS: Final = 60_000
_LINKS: Final = ("depends_on", "blocks", "waived")
_NOBODY: Final = NodeKey(bytes(32))
_MESH_OF_FILE: Final = WorknodeId(bytes(16))

_WAY: Final = """
WITH RECURSIVE way (id) AS (
    SELECT ? UNION SELECT waits.other FROM waits JOIN way ON waits.node = way.id)
SELECT 1 FROM way WHERE id = ?
"""


def _parse_context(desk: Desk) -> ParseContext:
    def find(text: str) -> WorknodeId:
        found = id_bytes(desk.find(text)["id"])
        assert found is not None, "ids are written by this module"
        return found

    return ParseContext(KindRegistry(), desk.now_ms, LocalZone(), find, log_warning)


def create(desk: Desk, given: dict[str, Any]) -> Any:
    """Create a Worknode, or return the parent's existing one with this key."""
    fields = changes_of(given, called(desk.session), is_create=True).initial()
    place = desk.place(given["under"])
    composed = create_writes(
        _parse_context(desk),
        author=_NOBODY,
        parent=id_bytes(place) or _MESH_OF_FILE,
        kind=given["kind"],
        title=given["title"],
        fields=fields,
        key=None if given["key"] is None else shared_key(given["key"]),
        nonce=os.urandom(NONCE_BYTES) if given["key"] is None else None,
        after=[id_bytes(desk.find(other)["id"]) or WorknodeId(b"") for other in given["after"]],
    )
    node = id_text(composed.node)
    existed = desk.one("SELECT 1 FROM worknodes WHERE id = ?", node) is not None
    if not existed:
        made = composed.writes[0]
        assert isinstance(made, Create), "a create comes first"
        status = SHIPPED[made.kind].field("status")
        # `apply` computes the urgency; a non-NULL value first marks the row as a task.
        urgency = desk.now_ms if made.kind in CLAIMABLE else None
        desk.database.execute(
            "INSERT INTO worknodes (id, parent, kind, status, is_open, urgency, fields, created,"
            " created_by, updated, updated_by) VALUES (?, ?, ?, ?, 0, ?, '{}', ?, ?, ?, ?)",
            (
                *(node, place, made.kind, status and status.default, urgency),
                *(desk.now_ms, desk.session or None) * 2,
            ),
        )
        desk.tell("node.created", node, made.kind)
        apply(desk, node, composed.writes[1:])
    return {**desk.view(node), "existed": existed}


def update(desk: Desk, given: dict[str, Any]) -> Any:
    """Set fields, and add or remove set members."""
    row = desk.find(given["node"])
    changes, add, remove = changes_of(given, called(desk.session))
    node, fields = id_bytes(row["id"]) or WorknodeId(b""), json.loads(row["fields"])
    for name, expected in given["expect"]:
        stands = row["status"] if name == "status" else fields.get(name)
        refuse_other(SHIPPED[row["kind"]], name, expected, stands, _parse_context(desk))
    writes = update_writes(
        _parse_context(desk), row["kind"], node, set=changes, add=add, remove=remove
    )
    if not writes and not changes:
        raise UsageError("nothing to update", hint="use --set, --add or --remove")
    whole = {field.name for field in SHIPPED[row["kind"]].fields if field.type == "set"}
    apply(desk, row["id"], writes, emptied=whole & changes.keys())
    return desk.view(row["id"])


def apply(desk: Desk, node: str, writes: Iterable[Write], *, emptied: Iterable[str] = ()) -> None:
    """Apply field writes as a mesh would. The *emptied* sets lose their previous members."""
    row = desk.ask("SELECT * FROM worknodes WHERE id = ?", node)[0]
    fields: dict[str, Any] = json.loads(row["fields"])
    status, names = row["status"], list(emptied)
    for name in names:
        fields.pop(name, None)
        desk.database.execute("DELETE FROM links WHERE node = ? AND name = ?", (node, name))
    for write in writes:
        assert not isinstance(write, Create), "it is made already"
        name = getattr(write, "name", "")
        names.append(name)
        if name in _UNKEPT or (name == "expires_after" and row["kind"] == "swarm"):
            raise Precondition(
                f"a task file cannot enforce {name!r}", hint="it needs a mesh: mesh migrate"
            )
        if name == "status" and isinstance(write, SetRegister):
            status = _word(desk, row, str(write.value or "pending"))
        else:
            _change(desk, fields, write)
            _relate(desk, node, write)
    fields = {name: value for name, value in fields.items() if value not in (None, [])}
    _keep(desk, row, fields, status)
    desk.tell("node.updated", node, list(dict.fromkeys(names)))


def _change(desk: Desk, fields: dict[str, Any], write: Write) -> None:
    name, value = getattr(write, "name", ""), to_json(getattr(write, "value", None))
    match write:
        case AddToSet():
            fields[name] = sorted(
                [*(v for v in fields.get(name, ()) if v != value), value], key=str
            )
        case RemoveFromSet():
            fields[name] = [each for each in fields.get(name, ()) if each != value]
        case Append():
            said = {"at": iso(desk.now_ms), "author": called(desk.session), **value}
            fields[name] = [*fields.get(name, ()), said]
        case Increment():
            fields[name] = fields.get(name, 0) + write.amount
        case _:
            fields[name] = value


def _relate(desk: Desk, node: str, write: Write) -> None:
    """Mirror a link in the link tables, and refuse a dependency cycle."""
    if not isinstance(write, AddToSet | RemoveFromSet) or write.name not in _LINKS:
        return
    other = id_text(node_of(write.value) or WorknodeId(b""))
    if isinstance(write, RemoveFromSet):
        desk.database.execute(
            "DELETE FROM links WHERE node = ? AND name = ? AND other = ?", (node, write.name, other)
        )
        return
    waits, needed = (other, node) if write.name == "blocks" else (node, other)
    if write.name != "waived" and desk.one(_WAY, needed, waits):
        raise Precondition(
            "it would wait for itself", hint="remove one of these dependencies first"
        )
    desk.database.execute("INSERT OR IGNORE INTO links VALUES (?, ?, ?)", (node, write.name, other))


def _word(desk: Desk, row: sqlite3.Row, status: str) -> str:
    """Handle a manually set status, notifying the task's holder."""
    if row["urgency"] is not None and (status in FREE or status in ENDED):
        fate = "freed" if status in FREE else status
        desk.database.execute(
            "UPDATE claims SET fate = ?, ended = ? WHERE number = ?",
            (fate, desk.now_ms, row["holder"]),
        )
        desk.database.execute(
            "UPDATE worknodes SET holder = NULL, failures = 0, not_before = 0, result = CASE"
            " WHEN ? = 'completed' THEN result END WHERE number = ?",
            (status, row["number"]),
        )
    return status


def _keep(desk: Desk, row: sqlite3.Row, fields: Mapping[str, Any], status: str | None) -> None:
    """Store the row, with the columns that are derived from its fields."""
    is_task = row["kind"] in CLAIMABLE
    born_ms = _instant(fields.get("created_at")) or row["created"]
    life_s, wait = fields.get("expires_after"), _instant(fields.get("not_before"))
    urgency = _urgency(desk, row, fields) if is_task else None
    desk.database.execute(
        "UPDATE worknodes SET fields = ?, status = ?, is_open = ?, urgency = ?, expires = ?,"
        " not_before = coalesce(?, not_before), updated = ?, updated_by = ? WHERE number = ?",
        (
            json.dumps(fields, ensure_ascii=False),
            status,
            is_open(row["kind"], status),
            urgency,
            None if life_s is None else born_ms + 1000 * life_s,
            wait,
            desk.now_ms,
            desk.session or None,
            row["number"],
        ),
    )


def _urgency(desk: Desk, row: sqlite3.Row, fields: Mapping[str, Any]) -> int:
    since_ms = _instant(fields.get("created_at")) or row["created"]
    priority = fields.get("priority", PRIORITY_DEFAULT)
    return urgency_of(since_ms, priority, _instant(fields.get("due")), desk.now_ms)


def refresh_urgency(desk: Desk) -> None:
    """Update the stored order of open tasks, which changes with time, at most once a minute."""
    if desk.now_ms - (desk.one("SELECT at FROM notes WHERE name = 'ranked'") or 0) < _RANK_MS:
        return
    desk.database.execute("INSERT OR REPLACE INTO notes VALUES ('ranked', ?)", (desk.now_ms,))
    for row in desk.ask("SELECT * FROM worknodes WHERE urgency IS NOT NULL AND is_open"):
        if (urgency := _urgency(desk, row, json.loads(row["fields"]))) != row["urgency"]:
            update = "UPDATE worknodes SET urgency = ? WHERE number = ?"
            desk.database.execute(update, (urgency, row["number"]))


def is_open(kind: str, status: str | None) -> bool:
    """Whether dependants of a Worknode with this kind and status must keep waiting."""
    if kind in CLAIMABLE:
        return status not in {"completed", "cancelled"}
    return bool(status) and status not in SETTLED


def _instant(text: str | None) -> int | None:
    return None if text is None else parse_nanoseconds(text) // 1_000_000


def list_(desk: Desk, given: dict[str, Any]) -> Any:
    """List Worknodes in creation order."""
    kind = given["kind"] and KindRegistry().meant(given["kind"])
    words, past = unaccented(given["text"] or ""), 0
    if given["past"]:
        past = desk.find(given["past"])["number"]
    below = None
    if given["under"] and (place := desk.place(given["under"])) != ROOT:
        below = desk.below(place)
    found: list[dict[str, Any]] = []
    for row in desk.ask("SELECT * FROM worknodes WHERE number > ? ORDER BY number", past):
        if len(found) >= given["limit"]:
            break
        if kind is not None and row["kind"] != kind:
            continue
        if below is not None and row["id"] not in below:
            continue
        if (
            given["status"] is not None
            and choice_of(given["status"], [row["status"] or ""]) is None
        ):
            continue
        view = desk.view(row["id"])
        about = f"{view['title']}\n{view['fields'].get('description', '')}"
        if words in unaccented(about):
            found.append(view)
    return found
