"""
An HTTP call in progress, which the node ends itself when its client leaves or the node stops.

The HTTP server is not relied on for that, since its releases differ. Hypercorn 0.19 takes a closed
connection for a half-closed one, and cancels its requests as soon as it is told to stop.

    The call                When its client leaves    When the node stops
    streams its response    ends at once              is ended by `Calls.stream`
    is a long poll          ends at once              ends at once
    has only read           ends after a second       ends after a second
    may have written        is completed              is completed, or ends after `GRACE_S`
"""

from __future__ import annotations

from collections.abc import Mapping
from math import inf
from typing import Any, Final

import trio

from crdt.classes import define, field
from mesh.api.calls import GRACE_S
from mesh.operations.spec import Operation

#: The key of the `OpenCall` in a request's ASGI scope.
OPEN_CALL: Final = "mesh.call"
#: A client that has closed only its sending side still gets the answer to a quick read.
_READ_S: Final = GRACE_S / 2


@define(eq=False)
class OpenCall:
    """One request, which may perform several operations. It runs within `scope`."""

    scope: trio.CancelScope = field(factory=trio.CancelScope)
    _operation: Operation | None = None
    _may_have_written: bool = False
    _is_streaming: bool = False
    #: When the client left, and when the node began to stop.
    _left_s: float = inf
    _stop_s: float = inf

    @staticmethod
    def of(asgi_scope: Mapping[str, Any]) -> OpenCall:
        call: OpenCall = asgi_scope[OPEN_CALL]
        return call

    def begin_operation(self, operation: Operation) -> None:
        self._operation = operation
        self._may_have_written |= operation.effect != "read"
        self._set_deadline()

    def begin_stream(self) -> None:
        self._is_streaming = True
        self._set_deadline()

    def note_leaving(self) -> None:
        self._left_s = trio.current_time()
        self._set_deadline()

    def note_stop(self) -> None:
        self._stop_s = trio.current_time()
        self._set_deadline()

    def _set_deadline(self) -> None:
        unwanted_s = min(self._left_s, self._stop_s)
        operation = self._operation
        if self._is_streaming:
            deadline = self._left_s
        elif operation is not None and (operation.is_long_poll or operation.is_stream):
            deadline = unwanted_s
        elif operation is not None and not self._may_have_written:
            deadline = unwanted_s + _READ_S
        else:
            deadline = inf
        self.scope.deadline = min(deadline, self._stop_s + GRACE_S)
