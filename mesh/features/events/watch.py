"""The `watch` operation: a live stream of events."""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import closing
from operator import attrgetter
from typing import Final, TypedDict

import trio

from capability.ids import TRASH, WorknodeId
from capability.ops import NS_SELF
from crdt.classes import define
from crdt.hlc import milliseconds
from mesh.core.errors import Precondition
from mesh.core.events import Event
from mesh.features.agents.registry import session_label
from mesh.features.events.documents import EventView, StreamNotice
from mesh.features.events.membranes import filter_outbound, subject_of
from mesh.node.subscriptions import Reset, Subscription
from mesh.operations.access_log import log_access
from mesh.operations.args import WatchArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import Views, kind_of
from mesh.worknode.lookup.names import ancestors_of, short_id, title_of
from mesh.worknode.lookup.reading import Readable, read_fields
from mesh.worknode.outputs.files import is_internal
from mesh.worknode.resumption.parts import part_of
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import STATUS, Store
from mesh.worknode.syntax.redaction import redacted
from mesh.worknode.syntax.text import TRASH_NAME, Json, id_text, iso, to_json

#: The keepalive interval for subscribers that ask for one. An estimate: proxies and phones drop
#: connections that are idle for a minute.
KEEPALIVE_S: Final = 20.0
_key: Final = attrgetter("key")


class WatchResult(TypedDict):
    """The cursor from which to resume the stream."""

    cursor: int


@define(eq=False)
class EventStream:
    """One subscriber's filtered stream of JSON events, read one at a time with `next`."""

    _context: Context
    _types: frozenset[str]
    _under: WorknodeId | None
    _events: Subscription
    _has_keepalives: bool
    _is_outside: bool = False
    _is_started: bool = False

    @classmethod
    def begin(cls, context: Context, args: WatchArgs) -> EventStream:
        """
        Subscribe to the node's events, filtered by the arguments of `mesh watch`.

        Close the returned stream when done: the number of subscribers is limited.
        """
        if not context.is_running:
            raise Precondition(
                "the node is not running, so there are no events to watch", hint="start it: mesh up"
            )
        under = resolve(context.node.replica, args["node"]) if args["node"] else None
        if not context.operation:
            # The HTTP event stream does not go through `perform`.
            log_access(context, "watch", args)
        events = context.node.subscribe(args["cursor"])
        return cls(
            context,
            frozenset(args["types"]),
            under,
            events,
            args["marks"],
            args.get("outside", False),
        )

    @property
    def cursor(self) -> int:
        """The position of the last event examined, from which the stream can be resumed."""
        return self._events.cursor

    async def next(self) -> EventView | StreamNotice:
        """
        Wait for the next event that matches the subscriber's filters, and return it.

        May instead return a notice that events were missed (`reset`) or, if the subscriber asked
        for them, a keepalive (`mark`).
        """
        item = None
        if self._is_started or not self._has_keepalives:
            with trio.move_on_after(KEEPALIVE_S if self._has_keepalives else math.inf):
                item = await self._next()
        self._is_started = True
        item = redacted(self._context.node.replica, item)
        return item or {"type": "mark", "cursor": self.cursor}

    async def _next(self) -> EventView | StreamNotice:
        while True:
            event = await anext(self._events)
            replica = self._context.node.replica
            if isinstance(event, Reset):
                return {"type": "reset", "cursor": event.cursor}
            if event.type == "task.completed" and part_of(replica.store, event.node):
                # Only a claim has ended. If the task is done, its address has an event of its own.
                event = event._replace(type="task.released", data=())
            if self._types and event.type not in self._types:
                event = event._replace(type=derived_type(replica, event) or event.type)
            if self._types and event.type not in self._types:
                continue
            if not self._context.can_see(event.node):
                continue
            about = event._replace(node=subject_of(replica, event)) if self._is_outside else event
            if self._under is None or concerns(replica.store, about, self._under):
                view = _event_view(replica, Views(replica, label=self._context.labels()), event)
                if not self._is_outside:
                    return view
                if (
                    filtered := filter_outbound(self._context, event, view, self._under)
                ) is not None:
                    return filtered

    def close(self) -> None:
        self._events.close()


async def watch(context: Context, args: WatchArgs) -> WatchResult:
    """Stream events until the caller disconnects or `limit` events have been sent."""
    with closing(EventStream.begin(context, args)) as stream:
        sent = 0
        while args["limit"] is None or sent < args["limit"]:
            event = await stream.next()
            await context.emit(event)
            sent += event["type"] not in {"reset", "mark"}
        return {"cursor": stream.cursor}


def concerns(store: Store, event: Event, under: WorknodeId) -> bool:
    """
    Whether an event's item is in the subtree *under* now, or was when the event occurred.

    A subscriber therefore also sees items leave the subtree. An item whose place in the tree is
    unknown is taken to match. Cost: O(depth), plus O(its moves) if it is not in the subtree now.
    """
    is_unplaced = True
    for position in _positions(store, event):
        is_unplaced = False
        if position == under or under in ancestors_of(store, position):
            return True
    return is_unplaced


def _positions(store: Store, event: Event) -> Iterator[WorknodeId]:
    """Yield the event's item, if still in the tree, and its parents before and after the event."""
    if event.node == store.root or store.parent(event.node) is not None:
        yield event.node
    origin = store.origins.get(event.node)
    record = store.worknodes.get(event.node)
    moves = record.moves.values() if record is not None else ()
    # Avoid sorting: an item may be moved thousands of times, and each move is an event.
    before = max((move for move in moves if move.key[0] < event.hlc), key=_key, default=None)
    if before is not None:
        yield before.parent
    elif origin is not None:
        yield origin.parent
    yield from (move.parent for move in moves if move.key[0] == event.hlc)


def _event_view(replica: Replica, views: Views, event: Event) -> EventView:
    is_worknode = replica.store.exists(event.node)
    view: EventView = {
        "type": event.type,
        "cursor": event.cursor,
        "at": iso(milliseconds(event.hlc)),
        "hlc": event.hlc,
        "by": views.author_name(event.actor) if event.actor else None,
        "session": session_label(replica, event.actor, event.session) if event.actor else None,
        "node": id_text(event.node),
        "short": short_id(replica, event.node) if is_worknode else None,
        "title": title_of(replica, event.node) if is_worknode else None,
        "data": _data(event),
    }
    if (part := part_of(replica.store, event.node)) is not None:
        view["part_of"] = {"address": id_text(part.address), "number": part.number}
    return view


def _data(event: Event) -> Json:
    if isinstance(event.data, bytes):
        # The new parent, in the usual id format.
        return TRASH_NAME if event.data == TRASH else id_text(WorknodeId(event.data))
    if isinstance(event.data, tuple):
        return [item.hex() if isinstance(item, bytes) else to_json(item) for item in event.data]
    return to_json(event.data)


def derived_type(replica: Readable, event: Event) -> str | None:
    """
    Return a more specific type for a generic create or update event, or None.

    For example, a `node.created` event for a task gives `task.created`.

    A subscriber receives one only if it asks for it by type, so an unfiltered stream shows each
    change once. A status is read when the event is delivered, so a subscriber that resumes late
    misses a state that has since ended.
    """
    kind = kind_of(replica.store, event.node)
    fields = read_fields(replica, event.node)
    # The creation and the progress of a restarted task are announced for its address.
    is_task = kind in CLAIMABLE and not is_internal(replica.store, event.node)
    if event.type == "node.created":
        about = fields.register(NS_SELF, "about") if kind == "alert" else None
        if isinstance(about, str) and about.startswith("plan "):
            return "security.violation"
        if is_task:
            return "task.created"
        return {"agent": "agent.connected", "decision": "decision.made"}.get(kind)
    changed = event.data if event.type == "node.updated" and isinstance(event.data, tuple) else ()
    status = fields.register(*STATUS)
    if kind == "agent" and "status" in changed:
        return "agent.disconnected" if status == "disconnected" else "agent.connected"
    if kind in CLAIMABLE and "status" in changed and status == "blocked":
        return "task.blocked"
    return "task.progress" if is_task and "progress" in changed else None
