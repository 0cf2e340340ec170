"""The driver for coding agents: it starts one with a prompt and decides the task's outcome."""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from pathlib import Path
from string import Template
from typing import Any, Final

from attrs import define, evolve, field, frozen

from mesh.core.errors import MeshError
from mesh.worker.agents import claude, codex, gemini, opencode
from mesh.worker.agents.prompt import render
from mesh.worker.agents.transcript import AgentError, Launch, Profile, Transcript
from mesh.worker.git.process import Git
from mesh.worker.plain import Tail, brief_of
from mesh.worker.protocols import (
    Abort,
    Assignment,
    Call,
    Checkout,
    Command,
    Fault,
    Outcome,
    Report,
    Stream,
)

PROFILES: Final = {
    profile.name: profile
    for profile in (claude.PROFILE, codex.PROFILE, gemini.PROFILE, opencode.PROFILE)
}
#: Longer lines are skipped. They are the output of tools, not the events that matter here.
LINE_CHARACTERS_MAX: Final = 4_000_000
#: How long an agent may silently wait to retry a request: before its first response, when nothing
#: is lost by ending it, and after, when a per-minute rate limit should be waited out.
FIRST_RETRY_S_MAX: Final = 10.0
RETRY_S_MAX: Final = 90.0
_REASON_CHARACTERS_MAX: Final = 950
#: As `mesh ask` allows, at four bytes each.
_QUESTION_CHARACTERS_MAX: Final = 4_000
_LABEL_CHARACTERS_MAX: Final = 64
#: The verdict that the prompt asks for, with whatever Markdown a model puts around it.
_VERDICT: Final = re.compile(
    r"^[*_`#]{0,4} ?(DONE|FAILED|QUESTION)[*_`]{0,3}:[*_`]{0,3}", re.MULTILINE
)
_CODE_BLOCK: Final = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)


@frozen
class AgentDriver:
    """
    Builds the command and prompt that run a coding agent, such as Codex, on a task.

    *profile* defines that agent's standard command line, and *arguments* are appended to it.
    """

    profile: Profile
    launch: Launch
    template: Template
    arguments: tuple[str, ...] = ()
    stall_s: float | None = None
    task_filter: Mapping[str, Any] = field(factory=dict)

    def argv(self, folder: Path) -> tuple[str, ...]:
        """Return the command line that starts the coding agent in *folder*."""
        launch = evolve(self.launch, git_folders=_git_folders(folder))
        return (*self.profile.argv(launch), *self.arguments)

    def start(self, assignment: Assignment, checkout: Checkout) -> AgentRun:
        prompt = render(self.template, assignment.task, brief_of(assignment), checkout.briefing)
        stdin = prompt.encode(errors="replace")
        command = Command(self.argv(checkout.folder), stdin, stall_s=self.stall_s)
        attempt = {"node": assignment.task["id"], "attempt": assignment.attempt}
        return AgentRun(command, self.profile, attempt, Transcript(model=self.launch.model))


def _git_folders(folder: Path) -> tuple[Path, ...]:
    with suppress(MeshError):
        output = Git(folder)("rev-parse", "--git-common-dir", "--git-dir")
        return tuple(dict.fromkeys((folder / line).resolve() for line in output.splitlines()))
    return ()


@define
class _Lines:
    """Splits chunks of text into lines, skipping those over `LINE_CHARACTERS_MAX`."""

    _parts: list[str] = field(factory=list)
    _size: int = 0

    def feed(self, text: str) -> list[str]:
        lines = []
        for index, part in enumerate(text.split("\n")):
            if index:
                lines.append("".join(self._parts))
                self._parts, self._size = [], 0
            self._size += len(part)
            if self._size > LINE_CHARACTERS_MAX:
                self._parts.clear()
            elif part:
                self._parts.append(part)
        return lines


@define
class AgentRun:
    """
    Parses the output of one run of a coding agent, and derives the task's outcome from it.

    *attempt* has the task id and attempt number under which its token usage is recorded.
    """

    command: Command
    profile: Profile
    attempt: Mapping[str, Any]
    transcript: Transcript = field(factory=Transcript)
    clock: Callable[[], float] = time.monotonic
    _stdout: _Lines = field(factory=_Lines, init=False)
    _stderr: _Lines = field(factory=_Lines, init=False)
    #: The end of whatever was not an event.
    _other_output: Tail = field(factory=lambda: Tail(_REASON_CHARACTERS_MAX), init=False)
    _started_s: float = field(init=False)
    _retrying_since_s: float | None = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        self._started_s = self.clock()

    def feed(self, stream: Stream, text: str) -> None:
        self._read(stream, text)
        transcript = self.transcript
        if transcript.is_fatal and transcript.error is not None:
            raise Abort(self._error_report(transcript.error))
        if transcript.retrying is None:
            self._retrying_since_s = None
        elif self._retrying_since_s is None:
            self._retrying_since_s = self.clock()
        elif self.clock() - self._retrying_since_s > (
            RETRY_S_MAX if transcript.input_tokens else FIRST_RETRY_S_MAX
        ):
            error = AgentError(f"is still waiting to retry after: {transcript.retrying}")
            # Only outages and rate limits are retried.
            raise Abort(self._error_report(error if error.is_outage else evolve(error, status=429)))

    def _read(self, stream: Stream, text: str) -> None:
        for line in (self._stdout if stream == "stdout" else self._stderr).feed(text):
            if stream == "stderr":
                self.profile.read_log(self.transcript, line)
            elif (event := _event(line)) is not None:
                self.profile.read_event(self.transcript, event)
                continue
            self._other_output.add(f"{line}\n")

    def follow_up(self, exit_code: int) -> Command | None:  # noqa: ARG002
        return None

    def finish(self, exit_code: int) -> Report:
        self._read("stdout", "\n")
        self._read("stderr", "\n")
        transcript = self.transcript
        usage = {
            **self.attempt,
            "input_tokens": transcript.input_tokens,
            "cached_tokens": transcript.cached_tokens,
            "output_tokens": transcript.output_tokens,
            "cost": transcript.cost_usd,
            "seconds": round(self.clock() - self._started_s, 3),
            "agent": self.profile.name,
            "agent_session": transcript.session and transcript.session[:_LABEL_CHARACTERS_MAX],
            "model": transcript.model and transcript.model[:_LABEL_CHARACTERS_MAX],
        }
        return evolve(self._report(exit_code), records=(Call("usage_record", usage),))

    def _report(self, exit_code: int) -> Report:
        transcript, name = self.transcript, self.profile.name
        if transcript.error is not None:
            return self._error_report(transcript.error)
        if transcript.has_ended and exit_code == 0:
            return _verdict(name, transcript)
        if transcript.refusals and exit_code == 0:
            return _refused(name, transcript)
        other_output = self._other_output.text().strip()
        reason = f"{name} exited with code {exit_code} before the end of its turn"
        reason += f": {other_output}" if other_output else ""
        if transcript.session is None and exit_code >= 0:
            # It has not begun, so the cause is its login, its settings or its arguments.
            return Report(Outcome.WORKER_FAILED, reason, AgentError(other_output).fault)
        return Report(Outcome.TASK_FAILED, reason)

    def _error_report(self, error: AgentError) -> Report:
        reason = f"{self.profile.name}: {error.message}"[:_REASON_CHARACTERS_MAX]
        if error.fault is None and not error.is_outage:
            return Report(Outcome.TASK_FAILED, reason)
        reset_at_s = self.transcript.reset_at_s if error.fault is Fault.QUOTA else None
        return Report(Outcome.WORKER_FAILED, reason, error.fault, reset_at_s)


def _event(line: str) -> dict[str, Any] | None:
    with suppress(ValueError, RecursionError):
        if isinstance(event := json.loads(line), dict):
            return event
    return None


def _verdict(name: str, transcript: Transcript) -> Report:
    """
    Derive a task's outcome from the last DONE, FAILED or QUESTION line of the agent's reply.

    Without such a line the task is done, unless the agent was denied the use of a tool.
    """
    answer = transcript.answer.strip()
    # Quoted test output has lines that start with "FAILED:" too.
    prose = _CODE_BLOCK.sub(lambda block: " " * len(block[0]), answer)
    verdicts = list(_VERDICT.finditer(prose))
    if not verdicts:
        return _refused(name, transcript) if transcript.refusals else Report(Outcome.DONE, answer)
    last = verdicts[-1]
    before, text = answer[: last.start()].strip(), answer[last.end() :].strip()
    if last[1] == "DONE":
        return Report(Outcome.DONE, f"{text}\n\n{before}".strip())
    if last[1] == "QUESTION" and (text or before):
        return Report(Outcome.NEEDS_ANSWER, (text or before)[:_QUESTION_CHARACTERS_MAX])
    return Report(Outcome.TASK_FAILED, (text or before or "no reason")[:_REASON_CHARACTERS_MAX])


def _refused(name: str, transcript: Transcript) -> Report:
    reason = f"{name} had no permission to use {', '.join(transcript.refusals)}"
    reason += (
        f"; its last message: {transcript.answer.strip()}" if transcript.answer.strip() else ""
    )
    return Report(Outcome.TASK_FAILED, reason[:_REASON_CHARACTERS_MAX])
