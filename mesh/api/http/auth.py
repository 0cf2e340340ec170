"""
Who is let in by TCP, and what browsers may do with the answers.

A page from elsewhere may send requests to this machine, and a name of its own may lead here: so the
`Host` must be ours, and an `Origin` too. Tokens travel in a header that no such page can send.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from crdt.classes import frozen
from mesh.core.errors import Denied
from mesh.operations.envelope import dump, failure
from mesh.operations.tokens import Token, Tokens
from mesh.operations.version import JSON_TYPE

#: Where the token is found of whoever asks; nothing stands there for the owner at the socket.
TOKEN: Final = "mesh.token"  # noqa: S105 - a name
#: Nothing is loaded from elsewhere, nothing runs that is not a file of ours, nobody frames it.
_POLICY: Final = (
    "default-src 'self'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
    "object-src 'none'"
)
_HEADERS: Final = {
    "Content-Security-Policy": _POLICY,
    "X-Content-Type-Options": "nosniff",
    "Referrer-Policy": "no-referrer",
    "Cross-Origin-Resource-Policy": "same-origin",
}


@frozen(eq=False)
class Guard:
    """
    Stands before the application.

    Attributes:
        hosts: What `Host` may say now.
        is_open: Whether a path needs no token: the page itself, which has no data in it.
    """

    app: ASGIApp
    tokens: Tokens
    now_ms: Callable[[], int]
    hosts: Callable[[], frozenset[str]]
    is_open: Callable[[str], bool]

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            if scope["type"] == "lifespan":
                await self.app(scope, receive, send)
            return

        async def guarded(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                for name, value in _HEADERS.items():
                    headers.setdefault(name, value)
                headers.setdefault("Cache-Control", "no-store")
            await send(message)

        found = self._look(Headers(scope=scope), scope["path"])
        if isinstance(found, Response):
            await found(scope, receive, guarded)
        else:
            await self.app({**scope, TOKEN: found}, receive, guarded)

    def _look(self, headers: Headers, path: str) -> Token | Response | None:
        host, origin = headers.get("host", "").lower(), headers.get("origin")
        if host not in self.hosts():
            return _refused(403, f"{host!r:.80} is not this node's", "use the address of `mesh ui`")
        if origin is not None and origin.lower() != f"http://{host}":
            return _refused(403, "a page from elsewhere may not ask", "ask from no page at all")
        if self.is_open(path):
            return None
        kind, _, secret = headers.get("authorization", "").partition(" ")
        token = (
            self.tokens.find(secret.strip(), self.now_ms()) if kind.lower() == "bearer" else None
        )
        if token is None:
            answer = _refused(
                401,
                "no token that holds" if secret else "a token is needed",
                "make one: mesh token create; send it as Authorization: Bearer TOKEN",
            )
            answer.headers["WWW-Authenticate"] = "Bearer"
            return answer
        return token


def _refused(status: int, message: str, hint: str) -> Response:
    return Response(dump(failure(Denied(message, hint=hint))), status, media_type=JSON_TYPE)
