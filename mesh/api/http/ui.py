"""
The web UI's static files, and the exchange of a sign-in code for a token.

The files contain no data. The UI is an ordinary client: it calls operations and follows the events.
"""

from __future__ import annotations

from functools import cache
from pathlib import Path
from typing import Final

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from crdt.classes import frozen
from mesh.api.calls import Calls
from mesh.api.http.auth import TOKEN, cookie_name
from mesh.api.http.request import respond, with_error_responses
from mesh.api.http.token_handlers import BROWSER_TOKEN_MS, SIGN_IN_PERMISSION, exchange_code
from mesh.core.errors import Denied
from mesh.operations.envelope import success
from mesh.operations.tokens import Tokens

FILES: Final = Path(__file__).with_name("files")
_TYPES: Final = {
    ".html": "text/html; charset=utf-8",
    ".css": "text/css; charset=utf-8",
    ".js": "text/javascript; charset=utf-8",
    ".svg": "image/svg+xml",
}


@cache
def _files() -> dict[str, tuple[bytes, str]]:
    """Read the web UI's static files once, so that an upgrade cannot mix two versions of them."""
    return {
        path.relative_to(FILES).as_posix(): (path.read_bytes(), _TYPES[path.suffix])
        for path in FILES.rglob("*")
        if path.suffix in _TYPES
    }


@frozen(eq=False)
class WebUi:
    """The web UI's routes."""

    calls: Calls

    def routes(self) -> list[Route]:
        _files()
        return [
            Route("/", self.show, methods=["GET"]),
            Route("/page/{name:path}", self.show, methods=["GET"]),
            Route("/v1/page", with_error_responses(self.sign_in), methods=["POST"]),
        ]

    async def show(self, request: Request) -> Response:
        file = _files().get(request.path_params.get("name", "index.html"))
        if file is None:
            return Response("there is no such file", 404, media_type="text/plain")
        return Response(file[0], media_type=file[1])

    async def sign_in(self, request: Request) -> Response:
        """Exchange the single-use sign-in code from `mesh ui` for a browser's API token."""
        code = request.scope.get(TOKEN)
        if code is None or code.may != (SIGN_IN_PERMISSION,):
            raise Denied(
                "this is not a valid sign-in code for the web UI",
                hint="get a new sign-in link: mesh ui",
            )
        node = self.calls.node
        secret = exchange_code(Tokens.of(node.home.path), code, node.now().wall_ms)
        response = respond(success({"token": secret}), 200)
        # The guard admits no other origin with https than that of `ui_url`.
        if (origin := request.headers.get("origin", "").lower()).startswith("https://"):
            response.set_cookie(
                cookie_name(origin),
                secret,
                max_age=BROWSER_TOKEN_MS // 1_000,
                secure=True,
                httponly=True,
                samesite="strict",
            )
        return response
