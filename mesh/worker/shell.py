"""The one runner for the commands that judge work: checks, set-up, gates and the commit hook."""

from __future__ import annotations

import os
import re
import shlex
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import nullcontext
from pathlib import Path
from typing import Final

from attrs import define, evolve, field, frozen

from mesh.core.errors import Unavailable
from mesh.observe.masking import Masker
from mesh.worker import confinement, own_code, result_caches
from mesh.worker.clock import SYSTEM, Clock
from mesh.worker.plain import Tail
from mesh.worker.process import REDIRECTING, SupervisedProcess
from mesh.worker.protocols import Stream
from mesh.worker.services import Services
from mesh.worker.watchdog import Watchdog

#: The end of a command's output that is kept.
OUTPUT_BYTES_MAX: Final = 256 * 1024
#: The default time limit of one command.
TIMEOUT_S: Final = 3_600
#: What a probe may take beyond twice the time of a check that passes. A guess.
PROBE_MARGIN_S = 30
#: How the system, and the usual package managers, say that a host did not serve them.
_UNREACHED: Final = re.compile(
    r"(could ?n.?.?t|failed to|unable to) (resolve (host|proxy)|connect|download)"
    r"|connection (refused|reset|timed out)|network is unreachable|no route to host|no such host"
    r"|failure in name resolution|name or service not known|nodename nor servname|i/o timeout"
    r"|bad gateway|service unavailable|gateway time-?out|too many requests|UnknownHostException"
    r"|\b(ECONNREFUSED|ECONNRESET|ENOTFOUND|ETIMEDOUT|EAI_AGAIN)\b",
    re.IGNORECASE,
)


def mask(text: str) -> str:
    """Return *text* with secrets hidden: those in the environment, and well-known key formats."""
    return Masker(os.environ).mask(text)


def command_of(check: str | None) -> str | None:
    """Return the check as it may be stored in the log."""
    return check and mask(check)[:1_000]


@frozen
class ShellResult:
    """The exit code and masked output of a command; *code* is None after a timeout."""

    command: str
    code: int | None
    output: str
    #: Whether it prepared a worktree for a check, which has therefore not run.
    is_setup: bool = field(default=False, kw_only=True)
    #: Whether its sandbox has seen it connect to a host, or try to.
    has_tried_hosts: bool = field(default=False, kw_only=True)

    @property
    def has_failed(self) -> bool:
        return self.code != 0

    @property
    def may_be_outage(self) -> bool:
        """
        Whether it has failed, and a host may be the cause.

        A sandbox cannot read what a host answers over TLS, so every connection counts. Outside a
        sandbox, only the output tells.
        """
        return self.has_failed and (self.has_tried_hosts or bool(_UNREACHED.search(self.output)))

    @property
    def name(self) -> str:
        """The command as a message names it."""
        name = f"`{command_of(self.command)}`"
        return f"the set-up {name}" if self.is_setup else name

    @property
    def ending(self) -> str:
        return "timed out" if self.code is None else f"exited with {self.code}"


@define(eq=False)
class Shell:
    """
    Runs commands under a time limit, and ends whatever they leave running.

    *listener* receives the output of every command as it arrives, unmasked.
    """

    timeout_s: float = TIMEOUT_S
    stopping: threading.Event = field(factory=threading.Event)
    clock: Clock = SYSTEM
    services: Services = field(factory=Services)
    listener: Callable[[str], object] | None = None
    _watchdog: Watchdog = field(factory=Watchdog)
    #: The time of the slowest check that has passed, if any has.
    slowest_pass_s: float = 0.0

    def for_probe(self) -> Shell:
        """Return a shell for the check of broken code, whose tests may each wait for a timeout."""
        if not self.slowest_pass_s:
            return self
        return evolve(self, timeout_s=min(self.timeout_s, 2 * self.slowest_pass_s + PROBE_MARGIN_S))

    def run(
        self,
        command: str | Sequence[str],
        folder: Path,
        *,
        environment: Mapping[str, str] | None = None,
        further: Mapping[str, str] | None = None,
        echo: Callable[[str], object] | None = None,
        starts: bool = False,
        gives_verdict: bool = True,
    ) -> ShellResult:
        """
        Run *command* in *folder*: a string with `sh -c`, a sequence without a shell.

        Args:
            command: What to run.
            folder: Its working directory.
            environment: Default: that of this process, without what redirects git, and with
                what makes a worktree's commands use its own code.
            further: Variables to add to the default.
            echo: Receives the output as it arrives, unmasked. The command then keeps the terminal.
            starts: Whether `start` runs first. If that fails, the result is its own.
            gives_verdict: Whether tools' caches of results are turned off in the default.

        Raises:
            OSError: The program could not be started.
            Unavailable: The worker was stopped.
        """
        if isinstance(command, str):
            argv: Sequence[str] = ("sh", "-c", command)
        else:
            argv, command = command, shlex.join(command)
        services = self.services if starts else evolve(self.services, start=None)
        if environment is None:
            inherited = {k: v for k, v in os.environ.items() if k not in REDIRECTING}
            variables = {**inherited, **(further or {})}
            with (
                result_caches.turned_off() if gives_verdict else nullcontext("") as prelude,
                services.around(argv, variables, self._watchdog, prelude) as served,
            ):
                run = self._run(command, *own_code.redirect(*served, folder), folder, echo)
        else:
            run = self._run(command, argv, environment, folder, echo)
        if self.stopping.is_set():
            raise Unavailable(f"the command `{mask(command)}` was interrupted by a shutdown")
        if run.has_failed and (failure := services.failure_in(run.output)) is not None:
            return evolve(run, command=str(services.start), output=mask(failure))
        return evolve(run, output=mask(run.output))

    def _run(
        self,
        command: str,
        argv: Sequence[str],
        environment: Mapping[str, str],
        folder: Path,
        echo: Callable[[str], object] | None,
    ) -> ShellResult:
        """Run *argv*, which stands for *command*. The result's output is not masked yet."""
        marker = f"shell-{os.getpid()}-{threading.get_ident()}"
        output = Tail(OUTPUT_BYTES_MAX)

        def on_output(_: Stream, text: str) -> None:
            output.add(text)
            if show := echo or self.listener:
                show(text)

        self._watchdog.guard(marker)
        with confinement.current().cell(folder) as cell:
            argv, environment = cell.command(argv, environment)
            process = SupervisedProcess(
                argv,
                folder=folder,
                environment=environment,
                marker=marker,
                on_output=on_output,
                keeps_terminal=echo is not None,
            )
            code = self._wait(process, marker)
            for line in cell.refusals():
                on_output("stderr", f"mesh: {line}\n")
        code = code and cell.exit_code(code)
        return ShellResult(command, code, output.text(), has_tried_hosts=cell.has_tried_hosts())

    def _wait(self, process: SupervisedProcess, marker: str) -> int | None:
        deadline_s = self.clock.now() + self.timeout_s
        has_exited = False
        try:
            self._watchdog.guard(marker, process.leader)
            while not (has_exited or self.stopping.is_set()) and self.clock.now() < deadline_s:
                has_exited = process.wait()
        finally:
            code = process.terminate()
            self._watchdog.guard(marker)
        return code if has_exited else None

    def close(self) -> None:
        self._watchdog.close()
