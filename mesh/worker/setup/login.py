"""One request to a coding agent, confined as for a task: a trial of its login, or a draft."""

from __future__ import annotations

import os
import shutil
from contextlib import closing
from pathlib import Path
from typing import Final

from attrs import frozen

from mesh.runs.outcomes import Outcome, Report
from mesh.worker import confinement
from mesh.worker.agents.driver import AgentDriver
from mesh.worker.agents.payers import declined
from mesh.worker.agents.run import PROBE, AgentRun
from mesh.worker.confinement import Seat
from mesh.worker.process import REDIRECTING, SupervisedProcess
from mesh.worker.protocols import Abort, Command, Stream
from mesh.worker.shell import Shell
from mesh.worker.watchdog import Watchdog

#: The time for an agent to start and answer. A guess.
ANSWER_S_MAX: Final = 180


@frozen
class _Greeting:
    """A job that any answer completes."""

    prompt: str

    def read(self, answer: str) -> Report:
        return Report(Outcome.DONE if answer else Outcome.TASK_FAILED, answer or "no answer came")


def try_agent(
    driver: AgentDriver,
    folder: Path,
    seat: Seat,
    shell: Shell,
    *,
    prompt: str = PROBE,
    limit_s: int = ANSWER_S_MAX,
) -> Report:
    """
    Return the outcome of a request to the agent in *folder*; *shell* has the clock.

    A custom agent could take any prompt for a task, so without a *prompt* it is only looked for.
    """
    profile = driver.profile
    argv = driver.argv(folder)
    if profile.read_event is None and prompt == PROBE:
        script = 'command -v "$1" || { echo "$1 is not visible to the agent"; exit 1; } >&2'
        argv = ("/bin/sh", "-c", script, "sh", shutil.which(argv[0]) or argv[0])
    command = Command(argv, profile.encode(prompt))
    run = AgentRun(command, profile, {}, job=_Greeting(prompt), clock=shell.clock.now)
    endings: list[Report] = []

    def on_output(stream: Stream, text: str) -> None:
        try:
            run.feed(stream, text)
        except Abort as abort:
            endings.append(abort.report)

    unset = {*REDIRECTING, *declined(profile, folder)}
    inherited = {name: value for name, value in os.environ.items() if name not in unset}
    deadline_s = shell.clock.now() + limit_s
    marker = seat.session
    with closing(Watchdog()) as watchdog, confinement.current().cell(folder, seat) as cell:
        words, variables = cell.command(argv, {**inherited, "MESH_SESSION": seat.session})
        process = SupervisedProcess(
            words,
            folder=folder,
            environment=variables,
            marker=marker,
            stdin=command.stdin,
            on_output=on_output,
        )
        try:
            watchdog.guard(marker, process.leader)
            while not (process.wait() or endings or shell.stopping.is_set()):
                on_output("stdout", "")
                if shell.clock.now() > deadline_s:
                    endings.append(Report(Outcome.TASK_FAILED, f"no answer in {limit_s} s"))
        finally:
            code = cell.exit_code(process.terminate())
    return endings[0] if endings else run.finish(code)
