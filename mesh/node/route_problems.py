"""Why this node may be unable to reach members that are up: a relay, an SSH host or a proxy."""

from __future__ import annotations

from typing import NamedTuple

from mesh.core.addresses import CONNECTING
from mesh.core.tunnel_problems import THEN_RESTART, explain_tunnel
from mesh.node.node import Node


class RouteProblem(NamedTuple):
    """A route that does not work. *route* stays the same while its *cause* changes."""

    route: str
    cause: str
    remedy: str


def route_problems(node: Node) -> list[RouteProblem]:
    """Return the broken routes. While there is one, a member's silence says nothing about it."""
    problems = []
    for row in node.tunnel_rows():
        if row["problem"] and row["problem"] != CONNECTING:
            cause, remedy = explain_tunnel(row)
            problems.append(RouteProblem(str(row["host"]), f"cannot use the relay {cause}", remedy))
    # A proxy is only tried after a direct dial has failed, so a node with a link may not need it.
    obstacle = None if node.hellos() else node.routes.proxy_obstacle()
    if obstacle is not None and not problems:
        restart = THEN_RESTART if obstacle.needs_restart else ""
        problems.append(RouteProblem("proxy", str(obstacle), f"{obstacle.remedy}{restart}"))
    return problems
