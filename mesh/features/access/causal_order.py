"""Whether one write came before, after, or at the same time as another."""

from __future__ import annotations

from typing import Literal, TypedDict

from crdt.hlc import milliseconds
from mesh.core.errors import NotFound
from mesh.operations.args import OrderArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.replica.state.causality import has_seen
from mesh.worknode.resolve import resolve
from mesh.worknode.text import iso
from mesh.worknode.view import Views

#: Digits of an entry's id that are taken for one; an id of a Worknode has other characters, too.
_DIGITS_MIN = 12

Order = Literal["same", "before", "after", "concurrent"]


class EntryRef(TypedDict):
    """A log entry with its time and author."""

    entry: str
    at: str
    by: str


class OrderResult(TypedDict):
    """The causal order of `first` relative to `second`."""

    order: Order
    first: EntryRef
    second: EntryRef


async def order(context: Context, args: OrderArgs) -> OrderResult:
    """By what each author had seen, not by clocks."""
    replica = context.node.replica
    first, second = _entry(replica, args["first"]), _entry(replica, args["second"])
    found: Order
    if first == second:
        found = "same"
    elif has_seen(replica.held, second, first):
        found = "before"
    else:
        found = "after" if has_seen(replica.held, first, second) else "concurrent"
    views = Views(replica, label=context.labels())
    return {
        "order": found,
        "first": _shown(replica, views, first),
        "second": _shown(replica, views, second),
    }


def _entry(replica: Replica, text: str) -> int:
    """The entry that *text* begins, or the last one that wrote to the Worknode of that name."""
    if len(text) >= _DIGITS_MIN and set(text.lower()) <= set("0123456789abcdef"):
        for entry_id, n in replica.table.number.whole().items():
            if entry_id.hex().startswith(text.lower()):
                return n
        raise NotFound(f"no entry {text[:16]}…", hint="mesh history NODE --json has their ids")
    record = replica.store.worknodes.get(resolve(replica, text))
    if record is None or not record.updated[1]:
        raise NotFound(f"nothing was written to {text!r:.80}", hint="mesh history has what was")
    return record.updated[1]


def _shown(replica: Replica, views: Views, n: int) -> EntryRef:
    table = replica.table
    return {
        "entry": table.ids[n].hex(),
        "at": iso(milliseconds(table.hlcs[n])),
        "by": views.who(table.authors[n]),
    }
