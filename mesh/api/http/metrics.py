"""
What a monitoring system asks by HTTP: `/metrics`, for Prometheus, and `/health`.

It answers on this machine alone and tells figures and names, nothing that anybody has written. Who
asks has to name this machine, so that no web page can ask by way of a name that it has turned here.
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
from mesh.features.monitoring.stats import figures
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.transport import tcp

_TEXT: Final = "text/plain; version=0.0.4; charset=utf-8"
_HOSTS: Final = ("localhost", "127.0.0.1", "[::1]")


async def serve_metrics(node: Node, address: tuple[str, int]) -> None:
    """Answer at *address* until cancelled. That it is taken is no reason for a node not to run."""

    async def metrics(_: Request) -> Response:
        found = await figures(Context(node, is_running=True))
        # The library takes its time to load, once.
        text = await trio.to_thread.run_sync(prometheus, found)
        return Response(text, media_type=_TEXT)

    async def healthy(_: Request) -> Response:
        found = await health(Context(node, is_running=True), {})
        is_well = all(check["ok"] or not check["critical"] for check in found)
        return JSONResponse({"healthy": is_well, "checks": found}, 200 if is_well else 503)

    config = Config()
    config.bind = [tcp.text_of(address)]
    config.accesslog = config.errorlog = None
    config.include_server_header = False
    routes = [Route("/metrics", metrics), Route("/health", healthy)]
    guard = Middleware(TrustedHostMiddleware, allowed_hosts=list(_HOSTS))
    app = Starlette(routes=routes, middleware=[guard])
    try:
        # Starlette's type of an application and the server's differ in name only.
        await serve(app, config)  # type: ignore[arg-type]
    except OSError as error:
        fields = (("address", tcp.text_of(address)), ("error", str(error)))
        node.log(Log("error", "metrics.failed", fields))
