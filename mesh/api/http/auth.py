"""
Authentication of TCP requests, and the security headers for browsers.

A foreign web page can send requests to this machine, including through DNS rebinding, so both
`Host` and `Origin` must be this node's. Tokens are sent in a header that such a page cannot set.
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

#: The ASGI scope key of the caller's token; it is absent for the owner on the Unix socket.
TOKEN: Final = "mesh.token"  # noqa: S105 - a name
#: The content security policy: only our own resources and script files, and no framing.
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
    Middleware that authenticates requests before they reach the application.

    Attributes:
        hosts: Returns the currently accepted values of `Host`.
        is_public: Whether a path needs no token, like the web UI's files, which contain no data.
    """

    app: ASGIApp
    tokens: Tokens
    now_ms: Callable[[], int]
    hosts: Callable[[], frozenset[str]]
    is_public: Callable[[str], bool]

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            if scope["type"] == "lifespan":
                await self.app(scope, receive, send)
            return

        async def send_with_headers(message: Message) -> None:
            if message["type"] == "http.response.start":
                headers = MutableHeaders(scope=message)
                for name, value in _HEADERS.items():
                    headers.setdefault(name, value)
                headers.setdefault("Cache-Control", "no-store")
            await send(message)

        outcome = self._authenticate(Headers(scope=scope), scope["path"])
        if isinstance(outcome, Response):
            await outcome(scope, receive, send_with_headers)
        else:
            await self.app({**scope, TOKEN: outcome}, receive, send_with_headers)

    def _authenticate(self, headers: Headers, path: str) -> Token | Response | None:
        host = headers.get("host", "").lower()
        origin = headers.get("origin")
        if host not in self.hosts():
            return _error_response(
                403,
                f"the Host header {host!r:.80} is not this node's host",
                "use the address from `mesh ui`",
            )
        if origin is not None and origin.lower() != f"http://{host}":
            return _error_response(
                403, "cross-origin requests are not allowed", "call the API from a program"
            )
        if self.is_public(path):
            return None
        scheme, _, secret = headers.get("authorization", "").partition(" ")
        token = (
            self.tokens.find(secret.strip(), self.now_ms()) if scheme.lower() == "bearer" else None
        )
        if token is None:
            response = _error_response(
                401,
                "the token is not valid" if secret else "a token is needed",
                "create one: mesh token create; send it as Authorization: Bearer TOKEN",
            )
            response.headers["WWW-Authenticate"] = "Bearer"
            return response
        return token


def _error_response(status: int, message: str, hint: str) -> Response:
    return Response(dump(failure(Denied(message, hint=hint))), status, media_type=JSON_TYPE)
