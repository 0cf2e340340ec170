"""`mesh status` and `mesh agents`, with `--watch`."""

from __future__ import annotations

from typing import Any

import click

from cli.app import App
from cli.output import status as screen
from cli.output import tasks
from cli.parsing.options import command
from cli.parsing.parameter_types import SecondsType
from cli.repeating import INTERVAL_S_MIN, ask, repeat

_WATCH = click.option("--watch", is_flag=True, help="Refresh until interrupted.")
_INTERVAL = click.option(
    "--interval",
    type=SecondsType(INTERVAL_S_MIN),
    default=2.0,
    show_default=True,
    metavar="S",
    help="Seconds between refreshes with --watch.",
)


@command("status")
@_WATCH
@_INTERVAL
def status(app: App, *, watch: bool, interval: float) -> None:
    """Show the state of this node and its peers."""

    def shown(data: Any) -> tuple[Any, str]:
        return data, screen.status(data)

    if watch:
        repeat(app, interval, lambda: shown(ask(app, "status")))
    else:
        app.done(*shown(app.call("status")))


@command("agents")
@_WATCH
@_INTERVAL
def agents(app: App, *, watch: bool, interval: float) -> None:
    """Show what each agent is working on, and the size of the backlog."""
    if watch:
        repeat(app, interval, lambda: _agents(ask(app, "agents"), ask(app, "backlog")))
    else:
        app.done(*_agents(app.call("agents"), app.call("backlog")))


def _agents(found: list[dict[str, Any]], left: dict[str, int]) -> tuple[Any, str]:
    lines = [tasks.backlog(left), "", tasks.agents(found)]
    if left["stuck"]:
        lines += ["", "stuck tasks need a person: mesh ready --explain"]
    return found, "\n".join(lines)
