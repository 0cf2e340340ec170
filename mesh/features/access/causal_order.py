"""The `order` operation: whether one write happened before, after or concurrently with another."""

from __future__ import annotations

from typing import Literal, TypedDict

from crdt.hlc import milliseconds
from mesh.core.errors import NotFound
from mesh.operations.args import OrderArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.replica.state.causality import seen_before
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import Views
from mesh.worknode.syntax.text import iso

#: Minimum number of hex digits for text to be read as an entry id rather than a Worknode.
_DIGITS_MIN = 12

Order = Literal["same", "before", "after", "concurrent", "unknown"]


class EntryRef(TypedDict):
    """A short description of a log entry: its id, timestamp and author."""

    entry: str
    at: str
    by: str


class OrderResult(TypedDict):
    """Whether the write `first` happened before, after or concurrently with the write `second`."""

    order: Order
    first: EntryRef
    second: EntryRef


async def order(context: Context, args: OrderArgs) -> OrderResult:
    """
    Report whether one write happened before, after or concurrently with another.

    The order is causal: it depends on what each author had received, not on timestamps.
    """
    replica = context.node.replica
    first, second = _entry(replica, args["first"]), _entry(replica, args["second"])
    views = Views(replica, label=context.labels())
    return {
        "order": _relation(replica, first, second),
        "first": _entry_ref(replica, views, first),
        "second": _entry_ref(replica, views, second),
    }


def _relation(replica: Replica, first: int, second: int) -> Order:
    entry_store = replica.entry_store
    if first == second:
        return "same"
    if is_before := seen_before(entry_store, second, first):
        return "before"
    if is_after := seen_before(entry_store, first, second):
        return "after"
    is_pruned = entry_store.ledger.pruning is not None
    return "unknown" if is_pruned and None in (is_before, is_after) else "concurrent"


def _entry(replica: Replica, text: str) -> int:
    """
    Return the row number of the log entry that the user's *text* refers to.

    *text* is a prefix of the entry's id, or names an item and means the last write to it.
    """
    if len(text) >= _DIGITS_MIN and set(text.lower()) <= set("0123456789abcdef"):
        for n in replica.table.starting_with(text.lower()):
            return n
        raise NotFound(
            f"no log entry has the id {text[:16]}…",
            hint="list entry ids with `mesh history ITEM --json`",
        )
    record = replica.store.worknodes.get(resolve(replica, text))
    if record is None or not record.updated[1]:
        raise NotFound(
            f"the item {text!r:.80} has no writes to compare",
            hint="name another item, or an entry id from `mesh history ITEM --json`",
        )
    return record.updated[1]


def _entry_ref(replica: Replica, views: Views, n: int) -> EntryRef:
    table = replica.table
    return {
        "entry": table.ids[n].hex(),
        "at": iso(milliseconds(table.hlcs[n])),
        "by": views.author_name(table.authors[n]),
    }
