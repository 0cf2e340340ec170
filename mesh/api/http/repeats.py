"""
Requests that a client repeats because it has missed the response.

The web UI gives each write an id, and sends the same id if a person presses again after a failure
of the network. The repeat then gets the first response, and has no effect of its own.
"""

from __future__ import annotations

from functools import wraps
from typing import Final

import trio
from starlette.requests import Request
from starlette.responses import Response

from crdt.classes import define, field
from mesh.api.http.request import Endpoint, token_of
from mesh.operations.tokens import Token
from mesh.operations.version import LINES_TYPE

REQUEST_HEADER: Final = "Mesh-Request"
#: Guesses: more writes than people make while one of them waits for the network, and longer than
#: that wait. A press after this time is a new decision.
KEPT_MAX: Final = 256
KEPT_S: Final = 600.0
#: A larger response is not kept. That of a write has one item, and is far smaller.
RESPONSE_BYTES_MAX: Final = 512 * 1024


@define(eq=False)
class _First:
    """The first request with an id. Its response is None until it has succeeded."""

    at_s: float
    running: trio.Lock = field(factory=trio.Lock)
    response: Response | None = None


@define(eq=False)
class Repeats:
    """The latest requests that have an id, by their token, path and id. The oldest is first."""

    _requests: dict[tuple[Token | None, str, str], _First] = field(factory=dict)

    def answering_once(self, endpoint: Endpoint) -> Endpoint:
        """Wrap *endpoint* so that it succeeds at most once for each id."""

        @wraps(endpoint)
        async def handle(request: Request) -> Response:
            name = request.headers.get(REQUEST_HEADER)
            if not name or request.headers.get("accept") == LINES_TYPE:
                return await endpoint(request)
            first = self._first((token_of(request), request.url.path, name))
            async with first.running:
                response = first.response or await endpoint(request)
                if response.status_code < 300 and len(response.body) <= RESPONSE_BYTES_MAX:
                    first.response = response
            return response

        return handle

    def _first(self, key: tuple[Token | None, str, str]) -> _First:
        now_s = trio.current_time()
        for oldest, first in list(self._requests.items()):
            if len(self._requests) < KEPT_MAX and now_s < first.at_s + KEPT_S:
                break
            del self._requests[oldest]
        return self._requests.setdefault(key, _First(now_s))
