"""`mesh sandbox`: try the policy of `--sandbox` or `--wrap` by hand."""

from __future__ import annotations

import os
import subprocess
import threading
from collections.abc import Mapping, Sequence
from contextlib import closing, nullcontext, suppress
from pathlib import Path
from typing import Final

import click
from attrs import evolve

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
from mesh.worker.agents.payers import declined
from mesh.worker.agents.sessions import Session
from mesh.worker.agents.take_over import checked_out, find_confined
from mesh.worker.clock import SYSTEM
from mesh.worker.confinement import Resident, Seat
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

    With --agent, a COMMAND that names one of that agent's confined sessions gets that session, its
    folder and its confinement. `mesh show` prints such a command.
    """
    if not words and not dry_run:
        raise UsageError("no command was given", hint="add -- COMMAND, or --dry-run")
    folder, process = Path.cwd(), identity(os.getpid())
    seat = Seat(sessions.of_process("sandbox", process), process.text(), linked_project() or "/")
    login, record = PROFILES[agent].login if agent else None, None
    if agent and (found := find_confined(app.home.path, agent, words)):
        place, record = found
        session = Session(place, record, PROFILES[agent], SYSTEM, app.note)
        seat = evolve(seat, resident=Resident(agent, session.keeping))
        folder, wrap = Path(record.origin), record.wrap
    opened = open_sandbox(app.home, folder, wrap=wrap, login=login, words=words, variables=env)
    if lack := opened.lack():
        app.note(lack)
    if dry_run:
        with closing(opened):
            _show(app, opened, seat)
        return 0
    unset = {*REDIRECTING, *(declined(PROFILES[agent], folder) if agent else ())}
    inherited = {name: value for name, value in os.environ.items() if name not in unset}
    with (
        confining(opened, folder),
        checked_out(record) if record else nullcontext(folder) as inside,
        opened.cell(inside, seat) as cell,
    ):
        for line in differences(folder):
            app.note(line)
        code = _run(*cell.command(words, inherited), inside, marker=seat.session)
        for line in cell.refusals():
            app.note(line)
    return code if code >= 0 else 128 - code


def _run(argv: Sequence[str], environment: Mapping[str, str], folder: Path, *, marker: str) -> int:
    """Run a command on this terminal. After a stop signal, give it time to clean up."""
    variables = {**environment, "PWD": str(folder), WORKER_MARKER: marker}
    stopping = threading.Event()
    with stop_signals(stopping), subprocess.Popen(argv, cwd=folder, env=variables) as process:  # noqa: S603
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
