"""
One run of a coding agent: reading its output, asking it once more, and deciding the outcome.

The probe after a refusal is a further turn of the same run, in a new conversation. It thus has the
run's model, login and sandbox, and its cost is recorded.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any, Final, NoReturn

from attrs import define, evolve, field

from mesh.core.allowances import INCLUDED_USAGE, Allowance
from mesh.core.tariffs import zero_cost_warning
from mesh.runs.outcomes import Call, Fault, Outcome, Report
from mesh.worker.agents.bill import Bill
from mesh.worker.agents.jobs import Incomplete, Job, Work
from mesh.worker.agents.metering import Meter
from mesh.worker.agents.outages import OUTAGES
from mesh.worker.agents.reserve import Reserve
from mesh.worker.agents.resuming import resuming
from mesh.worker.agents.sessions import Session
from mesh.worker.agents.transcript import AgentError, Profile, Transcript
from mesh.worker.agents.verdict import without_empty_heading
from mesh.worker.clock import SYSTEM
from mesh.worker.plain import LATER, REASON_CHARACTERS_MAX, OutputEnds
from mesh.worker.protocols import Abort, Command, Stream

#: Longer lines are skipped. They are the output of tools, not the events that matter here.
LINE_CHARACTERS_MAX: Final = 4_000_000
#: How long an agent may silently wait to retry a request: before its first response, when nothing
#: is lost by ending it, and after, when a per-minute rate limit should be waited out.
FIRST_RETRY_S_MAX: Final = 10.0
RETRY_S_MAX: Final = 90.0
#: How often the agent's usage is read while it runs.
_METER_S: Final = 0.5
_LABEL_CHARACTERS_MAX: Final = 64
#: Everything up to the end of the last line that reports an error. Usage hints follow it.
_UP_TO_ERROR: Final = re.compile(r".*^\W*error\b[^\n]*", re.IGNORECASE | re.DOTALL | re.MULTILINE)
_SENTENCE_END: Final = re.compile(r"[.!?。)\]`*\"]$")
_REPEAT: Final = "## Your last message\n\nYou have already run once, and wrote:\n\n{answer}\n"
#: After this many runs in a row that were refused for no known reason, a probe decides the blame.
#: Providers reword their errors, so any failed request counts as an outage at first. But a task can
#: cause a refusal too, as under a usage policy.
REFUSED_RUNS_MAX: Final = 3
PROBE: Final = "This is a test of your login. Use no tool, and reply with exactly: DONE: ready"
#: A session survives these. After any other error before a response, it may be the cause.
_PASSING: Final = (Fault.QUOTA, Fault.LOGIN, Fault.CAPACITY, Fault.NETWORK)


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
                self._parts = []
                self._size = 0
            self._size += len(part)
            if self._size > LINE_CHARACTERS_MAX:
                self._parts.clear()
            elif part:
                self._parts.append(part)
        return lines


@define
class AgentRun:
    """
    Parses the output of a coding agent, and derives the attempt's outcome from it.

    *attempt* has the task id, attempt number and rung with which its usage is recorded. The run
    continues *session* if that has an id, and leaves it for the next run.
    """

    command: Command
    profile: Profile
    attempt: Mapping[str, Any]
    transcript: Transcript = field(factory=Transcript)
    job: Job = field(factory=Work)
    clock: Callable[[], float] = SYSTEM.now
    session: Session | None = None
    reserve: Reserve | None = field(default=None, kw_only=True)
    #: The allowances that were last passed to the reserve.
    _allowances: tuple[Allowance, ...] = field(default=(), init=False)
    #: The cause for which the run was ended early.
    _fault: Fault | None = field(default=None, init=False)
    _is_on_credits: bool = field(default=False, init=False)
    _refusal_of_credits: Report | None = field(default=None, init=False)
    #: The command line of a new session.
    _argv: tuple[str, ...] = field(init=False)
    #: What this turn was given.
    _prompt: str = field(init=False)
    _meter: Meter = field(factory=Meter, init=False)
    #: The usage of the turns before this one.
    _bill: Bill = field(factory=Bill, init=False)
    #: The models whose cost of 0 has been warned of.
    _warned: set[str] = field(factory=set, init=False)
    #: The run's totals so far. It is replaced and never changed, since another thread reads it.
    usage: Mapping[str, Any] = field(factory=dict, init=False)
    _metered_s: float = field(default=0, init=False)
    _is_remembered: bool = field(default=False, init=False)
    _stdout: _Lines = field(factory=_Lines, init=False)
    _stderr: _Lines = field(factory=_Lines, init=False)
    #: The end of whatever was not an event.
    _other_output: OutputEnds = field(factory=OutputEnds, init=False)
    _started_s: float = field(init=False)
    _retrying_since_s: float | None = field(default=None, init=False)
    #: The transcript of the turn before, while the agent is asked for what its answer lacked.
    _first: Transcript | None = field(default=None, init=False)
    #: The texts of `another_turn`, which a new session needs besides the prompt.
    _told: list[str] = field(factory=list, init=False)
    #: Whether this turn continues a session, and can start a new one if that is lost.
    _may_start_again: bool = field(default=False, init=False)
    #: The session of the last run, until this one leaves it.
    _resumed: str | None = field(default=None, init=False)
    #: The transcript of the refused turn, while a probe asks whether the model answers at all.
    _probed: Transcript | None = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        self._started_s, self._argv, self._prompt = self.clock(), self.command.argv, self.job.prompt
        if self.session is not None and (last := self.session.record).id is not None:
            self._resumed, task = last.id, self.session.place.parent.name
            self.command = self._turn(resuming(self.job.prompt, last.prompt, task), last.id)
            self._meter = Meter.restore(last.counted)
            self._may_start_again = True
        self.usage = self._usage(self._bill.with_turn(self.transcript, {}, Meter()))

    def feed(self, stream: Stream, text: str) -> None:
        transcript = self.transcript
        reconnections = self.transcript.reconnections
        self._read(stream, text)
        if not self._is_remembered:
            # Now, since the worker may be killed.
            self._remember()
        if self.clock() >= self._metered_s + _METER_S:
            self._read_meter()
        self._note_allowances(transcript.allowances)
        if self._refusal_of_credits and not transcript.has_ended:
            raise Abort(self._refusal_of_credits)
        # The silence of an agent that reports each try may be a model that thinks.
        may_be_back = 0 < reconnections == transcript.reconnections
        if transcript.is_fatal and transcript.error is not None:
            self._abort(transcript.error)
        if transcript.retrying is None:
            self._retrying_since_s = None
        elif self._retrying_since_s is None:
            self._retrying_since_s = self.clock()
        elif not may_be_back and self.clock() - self._retrying_since_s > (
            RETRY_S_MAX if transcript.has_begun or self._bill.used.tokens else FIRST_RETRY_S_MAX
        ):
            error = AgentError(f"is still waiting to retry after: {transcript.retrying}")
            # Only outages and rate limits are retried.
            guess = evolve(error, status=503 if error.is_outage else 429)
            self._abort(error if error.fault else guess)

    def _abort(self, error: AgentError) -> NoReturn:
        self._fault = error.fault
        raise Abort(self._error_report(error))

    def _read(self, stream: Stream, text: str) -> None:
        transcript = self.transcript
        read_event = self.profile.read_event
        if read_event is None:
            self._other_output.add(stream, text)
            if stream == "stdout":
                transcript.set_answer(transcript.answer + text)
            return
        for line in (self._stdout if stream == "stdout" else self._stderr).feed(text):
            if stream == "stderr":
                self.profile.read_log(transcript, line)
            elif (event := _event(line)) is not None:
                read_event(transcript, event)
                continue
            self._other_output.add(stream, f"{line}\n")

    def another_turn(self, text: str) -> Command:
        """
        Return the command that continues the conversation with *text*, however its last turn ended.

        Only the new turn decides the outcome. Without a conversation, the whole prompt is repeated.
        """
        self._flush()
        self._told.append(text)
        self._first, session = None, self.transcript.session
        if self._probed is not None:
            command = self._turn(self._whole_prompt())
            self._probed = None
            return command
        if self.profile.resume is None or session is None:
            return self._turn(self._whole_prompt(self.transcript.answer))
        # A turn that was ended before any response may have left no trace in the session.
        prompt = text if self.transcript.has_begun else f"{self._prompt}\n{text}"
        command = self._turn(prompt, session)
        self._may_start_again = True
        return command

    def follow_up(self, exit_code: int) -> Command | None:
        """Return the command that replaces a lost session, probes, or asks for what is missing."""
        if self._probed is not None:
            return None
        first = self.transcript
        reading = self._conclude(exit_code)
        if self._may_start_again and self._has_lost_session(exit_code):
            return self._turn(self._whole_prompt())
        if self._count_refusals() >= REFUSED_RUNS_MAX:
            command = self._turn(PROBE)
            self._probed = first
            return command
        if self._first or not isinstance(reading, Incomplete):
            return None
        if self.profile.resume is None:
            command = self._turn(f"{self._whole_prompt(first.answer)}\n{reading.reminder}\n")
        elif first.session is None:
            return None
        else:
            command = self._turn(reading.reminder, first.session)
        self._first = first
        return command

    def _count_refusals(self) -> int:
        """Return how many runs in a row were refused for no known reason, if this one was."""
        error = self.transcript.error
        if self.session and error and error.is_refusal(has_begun=self.transcript.has_begun):
            return self.session.record.refused + 1
        return 0

    def _blame(self, refusal: AgentError) -> Report:
        """Return the outcome of a run that has ended with a probe."""
        probe = self.transcript
        report = self._error_report(evolve(refusal, is_of_request=True))
        if probe.has_begun and probe.error is None:
            reason = f"the model answers, but keeps refusing this task: {report.text}"
            return Report(Outcome.TASK_FAILED, reason[:REASON_CHARACTERS_MAX])
        return evolve(report, fault=Fault.PROVIDER)

    def _has_lost_session(self, exit_code: int) -> bool:
        """Whether this turn's session is missing, damaged or too long."""
        transcript = self.transcript
        error = self.transcript.error
        if error is not None and (error.is_overflow or error.fault in _PASSING):
            return error.is_overflow
        return exit_code >= 0 and not transcript.has_begun

    def _whole_prompt(self, answer: str = "") -> str:
        """Return all that the agent has been told, and its last *answer*."""
        said = [_REPEAT.format(answer=answer)] if answer.strip() else []
        return "\n".join((self.job.prompt, *said, *(f"{text}\n" for text in self._told)))

    def _turn(self, prompt: str, session: str | None = None) -> Command:
        """Begin a turn, in *session* or else in a new one."""
        last = self._charge()
        if self.session:
            self.session.requests(session).begin_turn()
        self.transcript = Transcript(
            session=session,
            model=last.model,
            free_models=last.free_models,
            refusals=[*last.refusals],
            omits_usage=last.omits_usage,
            is_compacted=last.is_compacted,
        )
        self._other_output = OutputEnds()
        self._retrying_since_s = None
        self._prompt = prompt
        self._may_start_again = False
        if session is None:
            self._meter = Meter()
            self._is_remembered = False
            self._resumed = None
        more = self.profile.resume(session) if session and self.profile.resume else ()
        if self.session and self._resumed:
            more = [*self.session.model_option, *more]
        return evolve(self.command, argv=(*self._argv, *more), stdin=self.profile.encode(prompt))

    def _charge(self) -> Transcript:
        """Add the usage of the turn that has ended to the run's, and return its transcript."""
        transcript = self.transcript
        self._bill = self._with_turn(self._meter)
        self._remember()
        if self.session and transcript.session and transcript.has_begun:
            self.session.mend(transcript.session)
        return transcript

    def _with_turn(self, meter: Meter) -> Bill:
        """Charge this turn to *meter*, and return the run's bill with it."""
        transcript = self.transcript
        if self.session is None:
            return self._bill.with_turn(transcript, {}, meter)
        requests = self.session.requests(transcript.session)
        self._note_allowances(transcript.allowances or requests.allowances)
        transcript.model, noted = transcript.model or requests.model, requests.turn
        transcript.omits_usage &= all(it.thread == transcript.session for it in noted.values())
        bill = self._bill.with_turn(transcript, noted, meter)
        for model in sorted(bill.zero_priced - self._warned):
            self._warned.add(model)
            self.session.warn(zero_cost_warning(model))
        return bill

    def _note_allowances(self, allowances: tuple[Allowance, ...]) -> None:
        """Pass a new report on at once, so that no other job starts a run in spite of it."""
        self._is_on_credits |= any(it.name == INCLUDED_USAGE for it in allowances)
        if self.reserve and self.session and allowances and allowances != self._allowances:
            self._allowances = allowances
            now_s = self.session.clock.wall()
            self.reserve.note(self.profile, allowances, now_s)
            self._refusal_of_credits = self.reserve.refusal_of_credits(
                self.profile, allowances, now_s
            )

    def _note_limits(self, report: Report) -> None:
        """Tell the reserve of the limits, and the user if the agent reports no allowance."""
        if self.reserve is None or self.session is None:
            return
        if report.fault is Fault.QUOTA:
            self.reserve.note_limit(self.profile, self.session.clock.wall())
        ask = self.profile.missing_allowances
        if self.reserve.percent and ask and (missing := ask(self._allowances, self.session.clock)):
            self.reserve.note(self.profile, missing, self.session.clock.wall())
        is_silent = self.transcript.has_begun and not (self._allowances or self.transcript.error)
        if is_silent and (warning := self.reserve.warning_of_silence(self.profile)):
            self.session.warn(warning)

    def _read_meter(self) -> None:
        if self.profile.conversation.stored_requests and not self.transcript.requests:
            # OpenCode exits if a reader locks its database at the moment that it opens it.
            return
        meter = evolve(self._meter)
        self._metered_s = self.clock()
        if (usage := self._usage(self._with_turn(meter))) != self.usage:
            self.usage = usage
            # The node logs this if the worker is killed, so no later run may charge it.
            self._remember(meter)

    def _usage(self, bill: Bill) -> dict[str, Any]:
        session = self.transcript.session
        model = self.transcript.model
        return {
            **self.attempt,
            **bill.arguments,
            "agent": self.profile.name,
            "agent_session": session and session[:_LABEL_CHARACTERS_MAX],
            "model": model and model[:_LABEL_CHARACTERS_MAX],
        }

    def _remember(self, meter: Meter | None = None) -> None:
        """Keep this session for the next run. One without a response replaces no other."""
        transcript = self.transcript
        is_worth_it = self._probed is None and (transcript.has_begun or self._is_remembered)
        if self.session and transcript.session and is_worth_it:
            self.session.remember(transcript.session, meter or self._meter)
            self._is_remembered = True

    def _leave_session(self) -> None:
        session = self.session
        transcript = self.transcript
        stall_s = self.command.stall_s
        if session is None:
            return
        if transcript.session is not None:
            transcript.model = transcript.model or session.model(transcript.session)
        session.note_model(transcript.model)
        if self._probed is not None:
            session.note_refusals(REFUSED_RUNS_MAX if transcript.has_ended else 0)
            transcript.session = self._probed.session
            return
        if (refusals := self._count_refusals()) or transcript.has_ended:
            session.note_refusals(refusals)
        # Otherwise the session may have less than this prompt, or instructions that differ from it.
        is_same = self._resumed in (None, transcript.session) and not self._told
        if self._is_remembered and is_same and not transcript.is_compacted:
            session.note_prompt(self.job.prompt)
        is_silent = not (self._is_remembered or transcript.error or transcript.retrying)
        has_hung = is_silent and stall_s is not None and self.clock() - self._started_s > stall_s
        if has_hung or (transcript.error is not None and transcript.error.is_overflow):
            session.forget()

    def _flush(self) -> None:
        self._read("stdout", "\n")
        self._read("stderr", "\n")

    def finish(self, exit_code: int) -> Report:
        reading = self._conclude(exit_code)
        transcript = self.transcript
        report = reading.fallback if isinstance(reading, Incomplete) else reading
        if isinstance(reading, Incomplete) and transcript.refusals and isinstance(self.job, Work):
            report = self._refused()
        self._charge()
        self._note_limits(report)
        self._leave_session()
        is_served = self._bill.used.tokens or transcript.has_begun
        is_unserved = not is_served and (self._fault or report.fault) in OUTAGES
        usage = {
            **self._usage(self._bill),
            "unserved": is_unserved or None,
            "seconds": round(self.clock() - self._started_s, 3),
            "overage": self._is_on_credits or None,
            "partial": transcript.omits_usage or None,
        }
        return evolve(report, records=(Call("usage_record", usage), *report.records))

    def _conclude(self, exit_code: int) -> Report | Incomplete:
        self._flush()
        transcript = self.transcript
        first = self._first
        name = self.profile.name
        if self._probed is not None and self._probed.error is not None:
            return self._blame(self._probed.error)
        if (failure := self._failure(exit_code)) is not None:
            # An agent whose session cannot be resumed has still given its first answer.
            if (
                first is None
                or self.profile.resume is None
                or failure.fault is not None
                or (transcript.error is not None and transcript.error.is_refusal(has_begun=True))
                or transcript.has_begun
                or self.profile.hides_cut_off
            ):
                return failure
            return self.job.read(first.answer.strip())
        last = transcript.answer.strip()
        reading = self.job.read(f"{first.answer.strip()}\n\n{last}" if first else last)
        if first and last and isinstance(reading, Incomplete):
            # A clear reply settles what the first answer left in doubt.
            is_plain = self.profile.read_event is None
            reply = self.job.read(without_empty_heading(last) if is_plain else last)
            reading = reading if isinstance(reply, Incomplete) else reply
        if not isinstance(reading, Incomplete):
            return reading
        if not last:
            empty = Report(Outcome.TASK_FAILED, f"{name} ended without an answer")
            return self._refused() if transcript.refusals else empty
        if self.profile.hides_cut_off and not _SENTENCE_END.search(last):
            cut = f"{name} gave no verdict, and its answer seems cut off: {last[-500:]}"
            return evolve(reading, fallback=Report(Outcome.TASK_FAILED, cut))
        return reading

    def _failure(self, exit_code: int) -> Report | None:
        """Return the outcome of a turn that did not reach its regular end; else None."""
        transcript = self.transcript
        name = self.profile.name
        is_plain = self.profile.read_event is None
        if transcript.error is not None:
            return self._error_report(transcript.error)
        if transcript.aborted is not None:
            reason = f"{name} stopped before it had finished: {transcript.aborted}"
            return Report(Outcome.TASK_FAILED, reason[:REASON_CHARACTERS_MAX])
        is_regular = exit_code == 0 or (exit_code == 1 and transcript.has_recovered)
        if is_regular and (transcript.has_ended or is_plain):
            return None
        if exit_code == 0 and transcript.refusals:
            return self._refused()
        if exit_code == LATER and is_plain:
            return Report(Outcome.DEFERRED, is_agents_fault=True)
        output = self._other_output.text()
        label = f"{name} exited with code {exit_code} before the end of its turn"
        if transcript.session is None and exit_code >= 0 and not is_plain:
            # It has not begun, so the cause is its login, its settings or its arguments.
            cause = match[0] if (match := _UP_TO_ERROR.match(output)) else output
            reason = f"{label}: {cause}" if cause else label
            fault = AgentError(output).fault or Fault.MACHINE
            return Report(Outcome.WORKER_FAILED, reason, fault, is_agents_fault=True)
        return Report(Outcome.TASK_FAILED, f"{label}: {output}" if output else label)

    def _error_report(self, error: AgentError) -> Report:
        reason = f"{self.profile.name}: {error.message}"[:REASON_CHARACTERS_MAX]
        if error.fault is None and not error.is_refusal(has_begun=self.transcript.has_begun):
            return Report(Outcome.TASK_FAILED, reason)
        reset_at_s = self.transcript.reset_at_s if error.fault is Fault.QUOTA else None
        return Report(Outcome.WORKER_FAILED, reason, error.fault, reset_at_s, is_agents_fault=True)

    def _refused(self) -> Report:
        tools = ", ".join(self.transcript.refusals)
        answer = self.transcript.answer.strip()
        reason = f"{self.profile.name} had no permission to use {tools}"
        reason += f"; its last message: {answer}" if answer else ""
        return Report(Outcome.TASK_FAILED, reason[:REASON_CHARACTERS_MAX])


def _event(line: str) -> dict[str, Any] | None:
    with suppress(ValueError, RecursionError):
        if isinstance(event := json.loads(line), dict):
            return event
    return None
