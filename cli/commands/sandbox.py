"""`mesh sandbox`: try the policy of `--sandbox` or `--wrap` by hand."""

from __future__ import annotations

import os
import signal
import subprocess
from contextlib import closing
from pathlib import Path

import click

from cli.app import App
from cli.client.link import linked_project
from cli.parsing.options import command
from cli.worker.sandbox_options import wrap_option
from mesh.core import sessions
from mesh.core.errors import UsageError
from mesh.observe.processes import identity
from mesh.worker.confinement import Seat
from mesh.worker.process import REDIRECTING
from mesh.worker.sandbox.logins import LOGINS
from mesh.worker.sandbox.sandbox import Sandbox
from mesh.worker.sandbox.setup import confining, open_sandbox


@command("sandbox")
@click.option(
    "--agent", type=click.Choice(list(LOGINS)), help="Add this agent's login and model hosts."
)
@wrap_option
@click.option("--dry-run", is_flag=True, help="Print the policy instead of running a command.")
@click.argument("words", nargs=-1, metavar="[-- COMMAND…]", type=click.UNPROCESSED)
def sandbox(
    app: App, *, agent: str | None, wrap: str | None, dry_run: bool, words: tuple[str, ...]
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
    opened = open_sandbox(app.home, folder, wrap=wrap, agent=agent)
    if dry_run:
        with closing(opened):
            _show(app, opened, seat)
        return 0
    inherited = {name: value for name, value in os.environ.items() if name not in REDIRECTING}
    with confining(opened, folder), opened.cell(folder, seat) as cell:
        argv, environment = cell.command(words, inherited)
        code = subprocess.run(argv, env=environment, check=False).returncode  # noqa: S603
        for line in cell.refusals():
            app.note(line)
    return code if code >= 0 else 128 + signal.Signals(-code)


def _show(app: App, opened: Sandbox, seat: Seat) -> None:
    with opened.room(Path.cwd(), seat) as room:
        variables = opened.policy.environment(os.environ, is_agent=True)
        hosts = list(map(str, room.proxy.rules))
        policy = {**opened.describe(room), "hosts": hosts, "variables": sorted(variables)}
    sections = (f"{name}:\n  " + "\n  ".join(items or ["(none)"]) for name, items in policy.items())
    app.done(policy, "\n".join(sections))
