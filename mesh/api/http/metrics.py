"""
The monitoring endpoints: `/metrics` for Prometheus, and the probes `/health` and `/health/workers`.

Metrics name swarms, agents and functions, and `/health` quotes handlers' errors. So without a token
they are served only on loopback, and the `Host` header must name this machine, which prevents DNS
rebinding by web pages. With a token, a caller that lacks it gets only a probe's status code.
"""

from __future__ import annotations

import hmac
from typing import Final

import trio
from hypercorn.config import Config
from hypercorn.trio import serve
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Route

from crdt.classes import field, frozen
from mesh.core.effects import Log
from mesh.core.errors import MeshError
from mesh.features.monitoring.checks import CHECKS
from mesh.features.monitoring.handlers import health
from mesh.features.monitoring.metric_formats import prometheus
from mesh.features.monitoring.monitor import run_check
from mesh.features.monitoring.stats import scrape
from mesh.features.runs.own_workers import OwnWorker, own_workers
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.storage.worker_status import why_restart
from mesh.transport import tcp

_TEXT: Final = "text/plain; version=0.0.4; charset=utf-8"
_HOSTS: Final = ("localhost", "127.0.0.1", "[::1]")


@frozen
class _Endpoints:
    _node: Node
    _token: str = field(repr=False)

    def _may_read(self, request: Request) -> bool:
        scheme, _, given = request.headers.get("authorization", "").partition(" ")
        is_token = hmac.compare_digest(given.strip().encode(), self._token.encode())
        return not self._token or (scheme.lower() == "bearer" and is_token)

    async def metrics(self, request: Request) -> Response:
        if not self._may_read(request):
            text = "send the node's setting metrics_token as: Authorization: Bearer TOKEN\n"
            return PlainTextResponse(text, 401, {"WWW-Authenticate": "Bearer"})
        figures = await scrape(Context(self._node, is_running=True))
        # Use a thread, because the first call imports a slow library.
        return Response(await trio.to_thread.run_sync(prometheus, figures), media_type=_TEXT)

    async def health(self, request: Request) -> Response:
        if not self._may_read(request):
            # Anybody can call this, so it runs only the cheap checks that decide the status code.
            problems = [await run_check(self._node, it, "") for it in CHECKS if it.is_critical]
            return Response(status_code=_status(is_healthy=not any(problems)))
        checks = await health(Context(self._node, is_running=True), {})
        is_healthy = all(check["ok"] or not check["critical"] for check in checks)
        document = {"healthy": is_healthy, "checks": checks}
        return JSONResponse(document, _status(is_healthy=is_healthy))

    async def workers(self, request: Request) -> Response:
        problems = list(filter(None, map(_why_restart, own_workers(self._node))))
        status = _status(is_healthy=not problems)
        if not self._may_read(request):
            return Response(status_code=status)
        return JSONResponse({"healthy": not problems, "problems": problems}, status)


def _status(*, is_healthy: bool) -> int:
    return 200 if is_healthy else 503


def _why_restart(worker: OwnWorker) -> str | None:
    return why_restart(worker.registration.process.pid, worker.status, is_frozen=worker.is_frozen)


def application(node: Node, token: str = "") -> Starlette:
    endpoints = _Endpoints(node, token)
    routes = [
        Route("/metrics", endpoints.metrics),
        Route("/health", endpoints.health),
        Route("/health/workers", endpoints.workers),
    ]
    guard = Middleware(TrustedHostMiddleware, allowed_hosts=list(_HOSTS))
    return Starlette(routes=routes, middleware=[] if token else [guard])


async def serve_metrics(node: Node, address: tuple[str, int], token: str = "") -> None:
    """Serve the endpoints until cancelled; if *address* is in use, only log an error."""
    try:
        listeners = await tcp.bind([address])
    except MeshError as error:
        fields = (("address", tcp.text_of(address)), ("error", error.message))
        node.log(Log("error", "metrics.failed", fields))
        return
    config = Config()
    # The server closes these descriptors.
    config.bind = [f"fd://{listener.socket.detach()}" for listener in listeners]
    config.accesslog = None
    config.errorlog = None
    config.include_server_header = False
    # Starlette's and the server's application types differ only in name.
    await serve(application(node, token), config)  # type: ignore[arg-type]
