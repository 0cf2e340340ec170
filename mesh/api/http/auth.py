"""
Authentication of TCP requests, and the security headers for browsers.

A foreign web page can send requests to this machine, including through DNS rebinding, so both
`Host` and `Origin` must be this node's, or those of its setting `ui_url`. Tokens are sent in a
header that such a page cannot set.

The web UI uses the header `Mesh-Token`, since a proxy's own login needs `Authorization`. Behind
`ui_url`, it also gets its token as a cookie, since Safari deletes a page's storage after a week
without a visit. That cookie counts only if the header asks for it, so a foreign page cannot use it.
On loopback there is no cookie, since every other server on this machine would get it too.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final
from urllib.parse import urlsplit

from starlette.datastructures import Headers, MutableHeaders
from starlette.requests import cookie_parser
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from crdt.classes import frozen
from mesh.core.errors import Denied, Unavailable
from mesh.core.ui_url import hosts_of
from mesh.operations.envelope import dump, failure, status_of
from mesh.operations.tokens import Token, Tokens
from mesh.operations.version import JSON_TYPE

#: The ASGI scope key of the caller's token; it is absent for the owner on the Unix socket.
TOKEN: Final = "mesh.token"  # noqa: S105 - a name
_PAGES_HEADER: Final = "mesh-token"
#: The value of that header in place of a token.
_FROM_COOKIE: Final = "cookie"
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
    # By default nginx would hold a stream's events back until its buffer is full.
    "X-Accel-Buffering": "no",
}


def cookie_name(origin: str) -> str:
    """Return the name of the web UI's cookie. Browsers do not keep the ports of a host apart."""
    return f"__Host-mesh-{urlsplit(origin).port or 443}"


@frozen(eq=False)
class Guard:
    """
    Middleware that authenticates requests before they reach the application.

    Attributes:
        is_revoked: Whether the log has a token's revocation. May raise Unavailable.
        hosts: Returns the currently accepted values of `Host`.
        is_public: Whether a path needs no token, like the web UI's files, which contain no data.
        ui_url: Returns the origin of a proxy, or an empty text. Each call reads a file.
    """

    app: ASGIApp
    tokens: Tokens
    now_ms: Callable[[], int]
    is_revoked: Callable[[Token], bool]
    hosts: Callable[[], frozenset[str]]
    is_public: Callable[[str], bool]
    ui_url: Callable[[], str] = str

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

    def _refuse_foreign(self, host: str, origin: str | None) -> Response | None:
        is_local = host in self.hosts()
        if is_local and (origin is None or origin.lower() == f"http://{host}"):
            return None
        # A proxy passes the browser's `Host` on, or puts this listener's in its place.
        ui_url = self.ui_url()
        if not (is_local or host in hosts_of(ui_url)):
            return _error_response(
                403,
                f"the Host header {host!r:.80} is not this node's host",
                "use the address from `mesh ui`; behind a proxy: mesh config set ui_url URL",
            )
        if origin is not None and not (ui_url and origin.lower() == ui_url):
            return _error_response(
                403,
                "cross-origin requests are not allowed",
                "call the API from a program; behind a proxy: mesh config set ui_url URL",
            )
        return None

    def _secret_in(self, headers: Headers) -> str:
        given = headers.get(_PAGES_HEADER)
        if given is None:
            scheme, _, secret = headers.get("authorization", "").partition(" ")
            return secret.strip() if scheme.lower() == "bearer" else ""
        if given != _FROM_COOKIE:
            return given
        cookies = cookie_parser("; ".join(headers.getlist("cookie")))
        return cookies.get(cookie_name(ui_url), "") if (ui_url := self.ui_url()) else ""

    def _authenticate(self, headers: Headers, path: str) -> Token | Response | None:
        refusal = self._refuse_foreign(headers.get("host", "").lower(), headers.get("origin"))
        if refusal is not None:
            return refusal
        if self.is_public(path):
            return None
        secret = self._secret_in(headers)
        token = self.tokens.find(secret, self.now_ms()) if secret else None
        try:
            is_valid = token is not None and not self.is_revoked(token)
        except Unavailable as error:
            return Response(dump(failure(error)), status_of(error), media_type=JSON_TYPE)
        if not is_valid:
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
