"""
The monitoring endpoints: `/metrics` for Prometheus, and `/health`.

They are served only on loopback and expose metrics and names, never user content. The `Host` header
must name this machine, which prevents DNS rebinding by web pages.
"""

from __future__ import annotations

from typing import Final

import trio
from hypercorn.config import Config
from hypercorn.trio import serve
from starlette.applications import Starlette
from starlette.middleware import Middleware
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from mesh.core.effects import Log
from mesh.features.monitoring.handlers import health
from mesh.features.monitoring.metric_formats import prometheus
from mesh.features.monitoring.stats import collect_metrics
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.transport import tcp

_TEXT: Final = "text/plain; version=0.0.4; charset=utf-8"
_HOSTS: Final = ("localhost", "127.0.0.1", "[::1]")


async def serve_metrics(node: Node, address: tuple[str, int]) -> None:
    """Serve `/metrics` and `/health` until cancelled; if *address* is in use, only log an error."""

    async def metrics(_: Request) -> Response:
        stats = await collect_metrics(Context(node, is_running=True))
        # Use a thread, because the first call imports a slow library.
        text = await trio.to_thread.run_sync(prometheus, stats)
        return Response(text, media_type=_TEXT)

    async def healthy(_: Request) -> Response:
        checks = await health(Context(node, is_running=True), {})
        is_healthy = all(check["ok"] or not check["critical"] for check in checks)
        return JSONResponse({"healthy": is_healthy, "checks": checks}, 200 if is_healthy else 503)

    config = Config()
    config.bind = [tcp.text_of(address)]
    config.accesslog = None
    config.errorlog = None
    config.include_server_header = False
    routes = [Route("/metrics", metrics), Route("/health", healthy)]
    guard = Middleware(TrustedHostMiddleware, allowed_hosts=list(_HOSTS))
    app = Starlette(routes=routes, middleware=[guard])
    try:
        # Starlette's and the server's application types differ only in name.
        await serve(app, config)  # type: ignore[arg-type]
    except OSError as error:
        fields = (("address", tcp.text_of(address)), ("error", str(error)))
        node.log(Log("error", "metrics.failed", fields))
