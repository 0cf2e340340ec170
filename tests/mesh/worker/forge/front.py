"""An HTTP server on loopback in front of a forge: it records requests, and injects faults."""

from __future__ import annotations

import json
import threading
from collections.abc import Callable
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any

from attrs import define, field, frozen

from tests.http_server import ThreadingHTTPServer

#: Where `make forge-tools` installs Gitea and GitHub's OpenAPI description.
TOOLS = Path(__file__).parents[4] / ".venv" / "forge"


@frozen
class Request:
    method: str
    target: str
    headers: Any
    body: bytes

    @property
    def path(self) -> str:
        return self.target.partition("?")[0]


@frozen
class Response:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(factory=dict)

    @classmethod
    def of(cls, status: int, document: Any, **headers: str) -> Response:
        named = {name.replace("_", "-"): value for name, value in headers.items()}
        body = json.dumps(document).encode()
        return cls(status, body, {"Content-Type": "application/json", **named})


Handler = Callable[[Request], Response]


@define
class Front:
    """
    Attributes:
        fault: Receives each request and the handler. If it returns None, the response is lost.
        served: Each request with the status of its response.
    """

    handler: Handler
    url: str = ""
    fault: Callable[[Request, Handler], Response | None] | None = None
    served: list[tuple[Request, int | None]] = field(factory=list)
    errors: list[Exception] = field(factory=list)

    def serve(self, request: Request) -> Response | None:
        response = None
        try:
            response = self.fault(request, self.handler) if self.fault else self.handler(request)
        except Exception as error:  # noqa: BLE001 - raised when the test ends
            self.errors.append(error)
        self.served.append((request, response and response.status))
        return response

    def writes(self) -> list[str]:
        api = (request for request, _ in self.served if "/api/" in request.path)
        return [f"{request.method} {request.path}" for request in api if request.method != "GET"]


@contextmanager
def serving(handler: Handler):
    front = Front(handler)

    class Connection(BaseHTTPRequestHandler):
        def answer(self):
            body = self.rfile.read(int(self.headers["Content-Length"] or 0))
            response = front.serve(Request(self.command, self.path, self.headers, body))
            if response is not None:
                with suppress(ConnectionError):
                    self.send_response_only(response.status)
                    length = {"Content-Length": str(len(response.body))}
                    for name, value in (length | response.headers).items():
                        self.send_header(name, value)
                    self.end_headers()
                    self.wfile.write(response.body)

        do_GET = do_POST = do_PUT = do_PATCH = do_DELETE = answer  # noqa: N815

    with ThreadingHTTPServer(("127.0.0.1", 0), Connection) as server:
        front.url = f"http://127.0.0.1:{server.server_port}"
        thread = threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True)
        thread.start()
        try:
            yield front
        finally:
            server.shutdown()
    if front.errors:
        raise front.errors[0]
