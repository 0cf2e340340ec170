"""The outermost layer of the HTTP application, which knows every call in progress."""

from __future__ import annotations

import trio
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from crdt.classes import define, field
from mesh.api.http.open_call import OPEN_CALL, OpenCall
from mesh.api.http.proxy import Relay
from mesh.api.http.request import error_response
from mesh.core.errors import Unknown, node_stopped


@define(eq=False)
class Admission:
    """Runs each request of *app* as an `OpenCall`, and refuses requests once *stop* is set."""

    app: ASGIApp
    relay: Relay
    stop: trio.Event
    _open: set[OpenCall] = field(factory=set)
    _ended: trio.lowlevel.ParkingLot = field(factory=trio.lowlevel.ParkingLot)

    async def drained(self) -> None:
        """Return when the node stops and no call is left, so that the server may stop too."""
        await self.stop.wait()
        for call in self._open:
            call.note_stop()
        while self._open:
            await self._ended.park()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self.app(scope, receive, send)
            return
        client = self.relay.client_of(scope["headers"])
        call = OpenCall()
        if client.has_left:
            call.note_leaving()
        self._open.add(call)
        client.calls.add(call)
        try:
            await self._answer(call, {**scope, OPEN_CALL: call}, receive, send)
        finally:
            client.calls.remove(call)
            self._open.remove(call)
            self._ended.unpark()

    async def _answer(self, call: OpenCall, scope: Scope, receive: Receive, send: Send) -> None:
        has_begun = False

        async def send_part(message: Message) -> None:
            nonlocal has_begun
            if message["type"] == "http.response.start":
                has_begun = True
                if self.stop.is_set() or not self.relay.allows_keep_alive:
                    message["headers"] = [*message.get("headers", ()), (b"connection", b"close")]
            await send(message)

        if self.stop.is_set():
            refusal = node_stopped("the node is stopping", hint="try again when it is up")
            await error_response(refusal)(scope, receive, send_part)
            return
        with call.scope:
            await self.app(scope, receive, send_part)
        if call.scope.cancelled_caught and not has_begun:
            cause = "the node is stopping" if self.stop.is_set() else "its connection was closed"
            unknown = Unknown(
                f"the call was ended, since {cause}",
                hint="if it was a write, look whether it took effect; then try again",
            )
            await error_response(unknown)(scope, receive, send_part)
