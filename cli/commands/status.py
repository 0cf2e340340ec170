"""`mesh status` and `mesh agents`, with `--watch`, and `mesh health`."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

import click

from cli.app import App
from cli.output import status as screen
from cli.output import tasks
from cli.output.monitoring import health as shown
from cli.output.workers import worker_list
from cli.parsing.from_spec import handwritten
from cli.parsing.options import command
from cli.parsing.parameter_types import SecondsType
from cli.repeating import INTERVAL_S_MIN, call_running, repeat
from mesh.core.errors import Precondition
from mesh.operations.spec import Operation

if TYPE_CHECKING:
    from mesh.features.monitoring.handlers import CheckResult
    from mesh.features.tasks.claiming.progress import AgentView
    from mesh.features.tasks.claiming.ready import BacklogCounts

_WATCH = click.option("--watch", is_flag=True, help="Refresh until interrupted.")
_INTERVAL = click.option(
    "--interval",
    type=SecondsType(INTERVAL_S_MIN),
    default=2.0,
    show_default=True,
    metavar="S",
    help="Refresh every S seconds, with --watch.",
)


@command("status")
@_WATCH
@_INTERVAL
def status(app: App, *, watch: bool, interval: float) -> None:
    """Show the state of this node and its peers."""

    def rendered(data: Any) -> tuple[Any, str]:
        return data, screen.status(data)

    if watch:
        repeat(app, interval, lambda: rendered(call_running(app, "status")))
    else:
        app.done(*rendered(app.call("status")))


@command("agents")
@click.option(
    "--workers",
    is_flag=True,
    help="List the workers and Python loops, with their states, versions and running steps.",
)
@_WATCH
@_INTERVAL
def agents(app: App, *, workers: bool, watch: bool, interval: float) -> None:
    """Show what each agent is working on, and how many tasks remain."""

    def rendered(call: Callable[[str], Any]) -> tuple[Any, str]:
        if not workers:
            return _agents(call("agents"), call("backlog"))
        found = call("worker_list")
        return found, worker_list(found)

    if watch:
        repeat(app, interval, lambda: rendered(partial(call_running, app)))
    else:
        app.done(*rendered(app.call))


def _agents(found: list[AgentView], backlog: BacklogCounts) -> tuple[Any, str]:
    lines = [tasks.backlog(backlog), "", tasks.agents(found)]
    if backlog["stuck"]:
        lines += ["", "stuck tasks need a person: mesh ready --explain"]
    return found, "\n".join(lines)


@handwritten(
    "health",
    click.Option(
        ["--workers"],
        is_flag=True,
        help="Check only whether a worker in this container needs a restart. This needs no node.",
    ),
)
def health(app: App, operation: Operation, args: dict[str, Any]) -> int:
    """Run the node's health checks and print the results; exit with 1 if a critical one fails."""
    checks = [_check_workers(app)] if args.pop("workers") else app.call(operation.name, args)
    code = int(any(check["critical"] and not check["ok"] for check in checks))
    app.done(checks, shown(checks), code=code)
    return code


def _check_workers(app: App) -> CheckResult:
    from cli.worker_probe import check_workers  # noqa: PLC0415 - only for this option

    if not app.home.exists:
        raise Precondition(
            f"{app.home.path} is not the home of a node, so it lists no workers",
            hint="give the probe the same MESH_HOME as the workers",
        )
    return check_workers(app.home.path)
