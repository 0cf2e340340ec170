"""The JSON documents of an event stream."""

from __future__ import annotations

from typing import Literal, NotRequired, TypedDict

from mesh.features.agents.claim_views import PartOf
from mesh.worknode.syntax.text import Json


class EventView(TypedDict):
    """One event as JSON; `short` (abbreviated id) and `title` are None if its item is unknown."""

    type: str
    cursor: int
    at: str
    hlc: int
    by: str | None
    session: str | None
    node: str
    short: str | None
    title: str | None
    data: Json
    #: Only if the item is a part of a task that has restarted.
    part_of: NotRequired[PartOf]


class StreamNotice(TypedDict):
    """A keepalive (`mark`), or notice that the subscriber missed events (`reset`)."""

    type: Literal["mark", "reset"]
    cursor: int
