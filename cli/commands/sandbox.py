"""`mesh sandbox`: try the policy of `--sandbox` or `--wrap` by hand."""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import ExitStack, closing, nullcontext, suppress
from pathlib import Path
from typing import Final

import click
from attrs import evolve

from cli.app import App
from cli.client.repository import linked_project
from cli.commands.clone_setup.checking import check_worktree, confined, git_settings
from cli.commands.work import stop_signals
from cli.parsing.options import command
from cli.worker.setting_options import clone_settings, setting_option
from cli.worker.shown_settings import after_following
from mesh.core import sessions
from mesh.core.errors import Precondition, UsageError
from mesh.observe.process_tree import WORKER_MARKER, ProcessTree
from mesh.observe.processes import identity
from mesh.worker import confinement, own_code, result_caches
from mesh.worker.agents.driver import PROFILES
from mesh.worker.agents.payers import declined
from mesh.worker.agents.sessions import Session
from mesh.worker.agents.take_over import checked_out, find_confined
from mesh.worker.clock import SYSTEM
from mesh.worker.confinement import Resident, Seat
from mesh.worker.git.clones.repository import Repository
from mesh.worker.process import REDIRECTING
from mesh.worker.sandbox.sandbox import Sandbox
from mesh.worker.sandbox.setup import confining, open_sandbox
from mesh.worker.sandbox.versions import differences
from mesh.worker.setup.server import find_target
from mesh.worker.shell import mask
from mesh.worker.watchdog import Watchdog

_POLL_S: Final = 0.2


@command("sandbox")
@click.option(
    "--agent", type=click.Choice(list(PROFILES)), help="Add this agent's login and model hosts."
)
@click.option("--env", multiple=True, metavar="NAME", help="Pass this variable too. Repeatable.")
@setting_option("wrap")
@click.option("--dry-run", is_flag=True, help="Print the policy instead of running a command.")
@click.option(
    "--as-check",
    is_flag=True,
    help="Run COMMAND, or else the check, as a lander would: in a prepared worktree of the target, "
    "with its services.",
)
@click.argument("words", nargs=-1, metavar="[-- COMMAND…]", type=click.UNPROCESSED)
def sandbox(
    app: App,
    *,
    agent: str | None,
    env: tuple[str, ...],
    wrap: str | None,
    dry_run: bool,
    as_check: bool,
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
    if as_check:
        if agent or env or dry_run:
            raise UsageError(
                "--as-check uses only the clone's settings",
                hint="drop --agent, --env and --dry-run",
            )
        return _as_check(app, words, wrap)
    if not words and not dry_run:
        raise UsageError("no command was given", hint="add -- COMMAND, or --dry-run")
    folder = Path.cwd()
    process = identity(os.getpid())
    seat = Seat(sessions.of_process("sandbox", process), process.text(), linked_project() or "/")
    login = PROFILES[agent].login if agent else None
    record = None
    if agent and (found := find_confined(app.home.path, agent, words)):
        place, record = found
        session = Session(place, record, PROFILES[agent], SYSTEM, app.note)
        seat = evolve(seat, resident=Resident(agent, session.keeping))
        folder = Path(record.origin)
        wrap = record.wrap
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


def _as_check(app: App, words: Sequence[str], wrap: str | None) -> int:
    repository = Repository.open(Path.cwd())
    settings = evolve(after_following(app, clone_settings()), typed={"wrap": wrap or ""})
    hint = "set it up: mesh setup"
    if not settings.text("target"):
        raise Precondition("this clone has no target branch on which to run a check", hint=hint)
    if not (words or settings.text("check")):
        raise Precondition("this clone has no check, and no command was given", hint=hint)
    git = git_settings(settings)
    watchdog = Watchdog()
    with closing(git.shell()) as shell, stop_signals(shell.stopping), ExitStack() as resources:
        resources.callback(watchdog.close)
        lander = git.lander(repository, shell)
        tip = find_target(repository, lander.remote.via, lander.remote.branch).tip
        if wrap or settings.wants_sandbox(is_for_agent=settings.has_agent):
            resources.enter_context(confined(app.home, repository, settings))
        # A shell that someone forgets must not hold up the landings.
        merger = resources.enter_context(check_worktree(lander, tip, may_block=not words))
        shell.listener = lambda text: print(text, end="", file=sys.stderr, flush=True)
        if (failed := merger.prepare(tip)) is not None:
            app.note(f"mesh: `{mask(failed.command)}` {failed.ending}")
            return failed.code or 1
        folder = merger.worktree.folder
        marker = f"as-check-{os.getpid()}"
        inherited = {name: value for name, value in os.environ.items() if name not in REDIRECTING}
        argv = words or ("sh", "-c", str(git.check))
        prelude = resources.enter_context(result_caches.turned_off())
        served = resources.enter_context(git.services.around(argv, inherited, watchdog, prelude))
        cell = resources.enter_context(confinement.current().cell(folder))
        watchdog.guard(marker)
        code = _run(*cell.command(*own_code.redirect(*served, folder)), folder, marker=marker)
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
