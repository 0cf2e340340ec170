"""The `history` operation: every write to an item, including superseded and invalid ones."""

from __future__ import annotations

from typing import Final, NotRequired, TypedDict

import trio

from capability import ops
from capability.data_body import parse_op
from capability.decision import Decision
from capability.entry import Entry
from capability.errors import FormError
from capability.ids import TRASH, WorknodeId, session_id
from capability.ops import Op
from capability.verdict import Reason, Verdict
from crdt.hlc import milliseconds
from mesh.core import sessions
from mesh.features.agents.registry import session_label
from mesh.operations.args import HistoryArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.replica.state.rejections import describe_rejection
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.schema import NAMESPACE_NAMES
from mesh.worknode.items.view import Views
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.bookkeeping import BOOKKEEPING
from mesh.worknode.syntax.text import TRASH_NAME, Json, id_text, iso, to_json
from mesh.worknode.syntax.text_versions import is_about_edit
from mesh.worknode.system.levels import DECISIONS

#: The reason shown for a valid move that had no effect.
CYCLE_REASON: Final = "it would form a cycle with an older move"
#: Rows to process between checkpoints.
_CHECKPOINT_ROWS: Final = 50

_VERBS: Final = {
    ops.OP_REGISTER: "set",
    ops.OP_MULTI_VALUE: "set",
    ops.OP_ADD: "add",
    ops.OP_REMOVE: "remove",
    ops.OP_INCREMENT: "increment",
    ops.OP_APPEND: "append",
}


class Change(TypedDict):
    """
    A description of one write to an item: the action, the field and the value.

    `text` is present only if the write records the result of a task.
    """

    did: str
    field: str | None
    value: Json
    text: NotRequired[str | None]


class HistoryRow(Change):
    """
    One change in an item's history, with its author, time and validity.

    `entry` is the id of its log entry, or None if the write is still buffered on this node.
    """

    at: str
    by: str
    session: str | None
    session_name: str | None
    entry: str | None
    counts: bool
    reason: str | None


async def history(context: Context, args: HistoryArgs) -> list[HistoryRow]:
    replica = context.node.replica
    worknode_id = resolve(replica, args["node"])
    views = Views(replica, label=context.labels())
    skipped = _skipped(replica.store, worknode_id)
    rows = _pending_rows(replica, views, worknode_id)
    entry_store = replica.entry_store
    for count, n in enumerate(entry_store.touching(worknode_id)[-args["limit"] :]):
        entry_store.require_current()
        rows += _rows_of(replica, views, worknode_id, n, skipped)
        if count % _CHECKPOINT_ROWS == 0:
            await trio.lowlevel.checkpoint()
            await context.node.settled()
            # Fetch it again: after a failed commit the old replica shows data that is not on disk.
            replica = context.node.replica
            views = Views(replica, label=context.labels())
            skipped = _skipped(replica.store, worknode_id)
    rows.sort(key=lambda row: (row["at"], row["entry"] or ""))
    return rows


def _skipped(store: Store, worknode_id: WorknodeId) -> frozenset[tuple[object, ...]]:
    """
    Return the moves of an item that had no effect because they would have formed a cycle.

    Each is identified by the id of its log entry and its index within that entry.
    """
    record = store.worknodes.get(worknode_id)
    effective = store.tree.effective_move_key(worknode_id) or ()
    moves = record.moves if record is not None else ()
    return frozenset((key[3], key[4]) for key in moves if key > effective)


def _rows_of(
    replica: Replica,
    views: Views,
    worknode_id: WorknodeId,
    n: int,
    skipped: frozenset[tuple[object, ...]],
) -> list[HistoryRow]:
    """Return a history row for each operation in log entry *n* that changes the given item."""
    entry = replica.entry_store.read(n)
    data = replica.entry_store.data_of(entry)
    if data is None:
        return []
    is_valid = Verdict(replica.table.verdicts[n]) is Verdict.COUNTS
    counts = is_valid and n not in replica.table.parked
    reason = invalid_reason(replica, views, entry)
    rows: list[HistoryRow] = []
    session = session_label(replica, entry.header.author, data.session)
    for index in range(len(data.ops)):
        op = parse_op(data, index)
        if op is None or op.node != worknode_id or is_about_edit(op):
            continue
        if getattr(op.payload, "name", "") in BOOKKEEPING:
            continue
        is_skipped = (entry.id, index) in skipped
        rows.append(
            {
                "at": iso(milliseconds(max(entry.header.hlc - op.age, 0))),
                "by": views.author_name(entry.header.author),
                "session": data.session.hex() or None,
                "session_name": session,
                "entry": entry.id.hex(),
                "counts": counts and not is_skipped,
                "reason": CYCLE_REASON if is_skipped else None if is_valid else reason,
                **describe_change(op),
            }
        )
    return rows


def invalid_reason(replica: Replica, views: Views, entry: Entry) -> str:
    """Explain why a log entry is invalid; if its grant was revoked, say by whom and why."""
    ledger = replica.entry_store.ledger
    reason = ledger.validate(entry.header, entry.id)[1]
    leaf = entry.header.leaf
    while reason is Reason.GRANT_VOID and (act := ledger.links.acts.get(leaf)) is not None:
        reason = act.reason
        leaf = act.header.leaf
    cut = next(iter(ledger.cuts_of(leaf)), None)
    if reason is not Reason.REVOKED or cut is None or cut.cut is None:
        return describe_rejection(ledger.validate(entry.header, entry.id)[1])
    revocation = f"revoked by {views.author_name(cut.header.author)}"
    return f"{revocation}: {cut.cut.text}" if cut.cut.text else revocation


def describe_change(op: Op) -> Change:
    payload = op.payload
    match payload:
        case ops.Create():
            return {"did": "create", "field": "kind", "value": payload.kind}
        case ops.Move():
            to = TRASH_NAME if payload.parent == TRASH else id_text(payload.parent)
            verb = "archive" if payload.parent == TRASH else "move"
            return {"did": verb, "field": "parent", "value": to}
        case ops.Claim():
            return {"did": "claim", "field": "attempt", "value": payload.attempt}
        case ops.Release():
            return {"did": "release", "field": None, "value": None}
        case ops.Result():
            verb = "complete" if payload.ok else "fail"
            text = payload.value if isinstance(payload.value, str) else None
            return {"did": verb, "field": "attempt", "value": payload.attempt, "text": text}
        case ops.SetAdd() if (decision := _decision(payload)) is not None:
            return {"did": "decide", "field": decision.name, "value": to_json(decision.value)}
        case ops.Increment():
            value: Json = payload.amount
        case ops.SetRemove():
            value = None
        case ops.Register() | ops.MultiValue() | ops.SetAdd() | ops.Append():
            value = to_json(payload.value)
        case _:
            # An operation type that this version stores but does not apply.
            return {"did": f"operation {op.code}", "field": None, "value": None}
    return {"did": _VERBS[op.code], "field": _field(payload.ns, payload.name), "value": value}


def _decision(payload: ops.SetAdd) -> Decision | None:
    """Decode the majority decision on a field's value that a write records; None if it has none."""
    if (payload.ns, payload.name) != DECISIONS[:2] or not isinstance(payload.value, bytes):
        return None
    try:
        return Decision.decode(payload.value)
    except FormError:
        return None


def _field(ns: int, name: str) -> str:
    return f"{NAMESPACE_NAMES.get(ns, ns)}:{name}" if ns else name


def _pending_rows(replica: Replica, views: Views, worknode_id: WorknodeId) -> list[HistoryRow]:
    """Return history rows for buffered writes: stored on this node, but not yet in the log."""
    rows: list[HistoryRow] = []
    for row in replica.pending.of_node(worknode_id):
        write = row.write
        value = getattr(write, "amount", getattr(write, "value", None))
        rows.append(
            {
                "at": iso(milliseconds(row.hlc)),
                "by": views.author_name(replica.author),
                # The id that the session will have in the entry.
                "session": session_id(row.session).hex() or None,
                "session_name": sessions.label(row.session) or None,
                "entry": None,
                "counts": True,
                "reason": "saved locally, not yet in the log",
                "did": {"SetRegister": "set", "Increment": "increment"}.get(
                    type(write).__name__, "append"
                ),
                "field": _field(write.ns, write.name),
                "value": to_json(value),
            }
        )
    return rows
