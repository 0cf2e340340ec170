"""`mesh sandbox`: try the policy of `--sandbox` or `--wrap` by hand."""

from __future__ import annotations

import os
import subprocess
import threading
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

import click

from cli.app import App
from cli.client.repository import linked_project
from cli.commands.work import stop_signals
from cli.parsing.options import command
from cli.worker.setting_options import setting_option
from mesh.core import sessions
from mesh.core.errors import UsageError
from mesh.observe.process_tree import WORKER_MARKER, ProcessTree
from mesh.observe.processes import identity
from mesh.worker.agents.driver import PROFILES
from mesh.worker.confinement import Seat
from mesh.worker.process import REDIRECTING
from mesh.worker.sandbox.sandbox import Sandbox
from mesh.worker.sandbox.setup import confining, open_sandbox
from mesh.worker.sandbox.versions import differences

_POLL_S: Final = 0.2


@command("sandbox")
@click.option(
    "--agent", type=click.Choice(list(PROFILES)), help="Add this agent's login and model hosts."
)
@click.option("--env", multiple=True, metavar="NAME", help="Pass this variable too. Repeatable.")
@setting_option("wrap")
@click.option("--dry-run", is_flag=True, help="Print the policy instead of running a command.")
@click.argument("words", nargs=-1, metavar="[-- COMMAND…]", type=click.UNPROCESSED)
def sandbox(
    app: App,
    *,
    agent: str | None,
    env: tuple[str, ...],
    wrap: str | None,
    dry_run: bool,
    words: tuple[str, ...],
) -> int:
    """
    Run COMMAND confined as `mesh work --sandbox` would, in the current checkout.

    It can change this checkout, and read the mesh's project. It sees the system's programs and
    those on PATH, but not your home, your variables or the network. `git config --add` with
    mesh.allowHost, mesh.allowEnv, mesh.allowRead or mesh.allowWrite gives it more. The exit code is
    the command's.
    """
    if not words and not dry_run:
        raise UsageError("no command was given", hint="add -- COMMAND, or --dry-run")
    folder, process = Path.cwd(), identity(os.getpid())
    seat = Seat(sessions.of_process("sandbox", process), process.text(), linked_project() or "/")
    login = PROFILES[agent].login if agent else None
    opened = open_sandbox(app.home, folder, wrap=wrap, login=login, words=words, variables=env)
    if lack := opened.lack():
        app.note(lack)
    if dry_run:
        with closing(opened):
            _show(app, opened, seat)
        return 0
    inherited = {name: value for name, value in os.environ.items() if name not in REDIRECTING}
    with confining(opened, folder), opened.cell(folder, seat) as cell:
        for line in differences(folder):
            app.note(line)
        code = _run(*cell.command(words, inherited), marker=seat.session)
        for line in cell.refusals():
            app.note(line)
    return code if code >= 0 else 128 - code


def _run(argv: Sequence[str], environment: Mapping[str, str], *, marker: str) -> int:
    """Run a command on this terminal. After a stop signal, give it time to clean up."""
    variables, stopping = {**environment, WORKER_MARKER: marker}, threading.Event()
    with stop_signals(stopping), subprocess.Popen(argv, env=variables) as process:  # noqa: S603
        while process.poll() is None and not stopping.is_set():
            with suppress(subprocess.TimeoutExpired):
                process.wait(_POLL_S)
        ProcessTree.of_worker(marker).terminate()
    return process.returncode


def _show(app: App, opened: Sandbox, seat: Seat) -> None:
    with opened.room(Path.cwd(), seat) as room:
        variables = opened.policy.environment(os.environ, is_agent=True)
        hosts = list(map(str, room.proxy.rules))
        policy = {**opened.describe(room), "hosts": hosts, "variables": sorted(variables)}
    sections = (f"{name}:\n  " + "\n  ".join(items or ["(none)"]) for name, items in policy.items())
    app.done(policy, "\n".join(sections))
