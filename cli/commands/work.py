"""`mesh work`: any command becomes a worker."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any

import click

from cli import interrupts
from cli.app import App
from cli.client import socket as client
from cli.parsing.options import command
from cli.worker.programs import find_program
from cli.worker.runner import Crew, Job, Plan, begin, wait
from cli.worker.worktree import Repository
from mesh.core import sessions
from mesh.core.errors import Precondition, UsageError
from mesh.observe.processes import look

#: Commands at once. Each waits in a thread of its own.
JOBS_MAX = 64


@command("work")
@click.option(
    "--jobs",
    type=click.IntRange(1, JOBS_MAX),
    default=1,
    show_default=True,
    help="So many at once.",
)
@click.option("--skills", metavar="S,…", help="Only what asks for no other skills.")
@click.option("--under", metavar="NODE", help="Only tasks below this one.")
@click.option("--role", metavar="ROLE", help="Of `mesh roles`: COMMAND is told its model.")
@click.option("--worktree", is_flag=True, help="Each task gets a git work tree and branch.")
@click.option("--until-empty", is_flag=True, help="End when nothing is ready, claimed or put off.")
@click.argument("words", nargs=-1, required=True, metavar="-- COMMAND…", type=click.UNPROCESSED)
def work(
    app: App,
    *,
    jobs: int,
    skills: str | None,
    under: str | None,
    role: str | None,
    worktree: bool,
    until_empty: bool,
    words: tuple[str, ...],
) -> int:
    """
    Take one task after the other, and run COMMAND for each.

    COMMAND gets the task as JSON on standard input, and MESH_TASK_ID, _SHORT, _TITLE, _PRIORITY,
    _ATTEMPT, _TOKEN and _BRANCH; with --role also MESH_ROLE and MESH_MODEL. What it prints becomes
    the result; a line that begins with a percentage (`40% reading`) is progress. It ends with 0:
    done; 75: later, offered again after 5 minutes; anything else: failed, tried again with growing
    pauses. Ctrl-C gives the tasks back.
    """
    find_program(words[0])
    plan = Plan(
        command=words,
        under=under,
        skills=skills,
        repository=Repository(Path.cwd()) if worktree else None,
        until_empty=until_empty,
    )
    crew = Crew(plan, ask=_asking(app), say=lambda line: app.line({"said": line}, line))
    crew.ask("", "backlog", plan.chosen())  # A mistake in an option is said before any work.
    team = [_job(crew, number) for number in range(1, jobs + 1)]
    if role is not None:
        _assume(crew, team, role)
    with interrupts.raising():
        try:
            begin(crew, team)
            wait(team)
        except KeyboardInterrupt:
            app.note("giving the tasks back …")
            crew.stop()
            wait(team)
    if crew.failure is not None:
        raise crew.failure
    app.done(crew.ended, ", ".join(f"{n} {name}" for name, n in crew.ended.items() if n))
    return 0


def _asking(app: App) -> Callable[..., Any]:
    """One operation on the running node, under a session."""
    home = app.home.open(app.home.path)

    def ask(session: str, name: str, given: Mapping[str, Any], **more: Any) -> Any:
        path = home.find_socket()
        if path is None:
            raise client.NotRunning
        arguments = {key: value for key, value in given.items() if value is not None}
        if session:
            arguments["session"] = session
        return client.call(path, name, arguments, warn=app.note, **more)

    try:
        ask("", "status", {})
    except client.NotRunning:
        raise Precondition("the node is not running", hint="start it: mesh up") from None
    return ask


def _assume(crew: Crew, team: Sequence[Job], name: str) -> None:
    """Have all of the team be agents of a role, on its model."""
    roles = {one["name"]: one for one in crew.ask("", "roles", {})}
    if name not in roles:
        raise UsageError(f"no role {name!r:.60}", hint=f"there are {', '.join(roles)}")
    model = roles[name]["model"] or ""
    crew.environment = {"MESH_ROLE": name, "MESH_MODEL": model}
    for job in team:
        crew.ask(job.session, "agent_register", {"role": name, "model": model or None})


def _job(crew: Crew, number: int) -> Job:
    """Its session ends with this very process, whatever kills it."""
    here = look(os.getpid())
    assert here is not None, "this process runs"
    name = sessions.of_process(f"worker-{number}", here.process)
    return Job(crew, name, here.process.text())
