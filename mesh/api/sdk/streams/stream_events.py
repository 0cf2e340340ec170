"""
A task's stream as server-sent events, for `GET /v1/stream/TASK` and `m.stream_response`.

Each event's id is its cursor, so a browser resumes by itself after reconnecting, also at another
node.

Source: HTML Standard, "Server-sent events", html.spec.whatwg.org/multipage/server-sent-events.html
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final

#: The id of the last event. A browser that comes back with it gets 204, and so stops trying.
END: Final = "end"
EVENT_STREAM_TYPE: Final = "text/event-stream"
#: `X-Accel-Buffering` keeps nginx from holding the events back in its buffer.
UNBUFFERED: Final = {"Cache-Control": "no-store", "X-Accel-Buffering": "no"}


def encode_batch(batch: Mapping[str, Any]) -> bytes:
    """Return the events of an answer of `task_output`. An empty batch keeps the connection open."""
    events = [_event(**item) for item in batch["items"]]
    if batch["over"]:
        events.append(f"id: {END}\nevent: {END}\ndata: {{}}\n\n")
    # The browser stores an id without data, and dispatches no event.
    return ("".join(events) or f": still here\nid: {batch['cursor']}\n\n").encode()


def _event(cursor: str, **item: object) -> str:
    # Only ASCII, since some clients also split lines at U+0085 and U+2028.
    return f"id: {cursor}\ndata: {json.dumps(item, separators=(',', ':'))}\n\n"
