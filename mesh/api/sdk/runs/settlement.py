"""Turns the end of a handler or block into an outcome, and reports that to the node."""

from __future__ import annotations

import logging
import traceback
from contextlib import suppress
from functools import partial
from typing import Final

import anyio
from attrs import evolve

from mesh.api.sdk.errors import Fail
from mesh.api.sdk.process.termination import TERMINATION
from mesh.api.sdk.raised import failures
from mesh.api.sdk.runs.run import RELEASE_S_MAX, Origin, Run, Unfit, even_if_cancelled, unfit_for
from mesh.api.sdk.values import result_arguments
from mesh.core.errors import Conflict, Denied, MeshError, Precondition, UsageError
from mesh.core.limits import SIGNAL_ECHO_S
from mesh.core.visible_text import printable
from mesh.core.workers import ClaimState
lazy from mesh.api.sdk.loops.loop import Loop
lazy from mesh.runs import attempt as events
lazy from mesh.runs.attempt import REASON_CHARACTERS_MAX, final_call
lazy from mesh.runs.ends import has_ended_in_a_wait
lazy from mesh.runs.outcomes import Call, Outcome, Report

_STOP_POLL_S: Final = 0.05
_log: Final = logging.getLogger("mesh")


class Settlement:
    """The end of one run. Nothing that the run does before its end depends on this class."""

    def __init__(self, run: Run) -> None:
        self._run = run
        #: Whether the code has failed because its program is stopping, which counts as a run.
        self._has_failed_in_stop = False

    async def settle(self, error: BaseException | None, result: object) -> bool:
        """
        Report the outcome as the handler or block ends; return whether to suppress *error*.

        Without an error the task is completed with *result*. An exception fails or defers it, and a
        cancellation from outside releases the claim.
        """
        try:
            error = await self._run.finish_steps(error)
        except BaseException as cancellation:
            await self._conclude_with(cancellation, None)
            raise
        return await self._conclude_with(error, result)

    async def _conclude_with(self, error: BaseException | None, result: object) -> bool:
        run = self._run
        run.end()
        try:
            return await self._settle(error, result)
        finally:
            run.trace.close()
            run.claims.forget(run.id)
            run.loop = None
            run.observer.end(run.attempt)

    async def _settle(self, error: BaseException | None, result: object) -> bool:
        run = self._run
        is_contained = failures.is_contained(error, run.id)
        if run.attempt.has_concluded:
            return await self._settle_concluded(error) and is_contained
        if not is_contained:
            # A synchronous handler may still be running in its thread.
            await self._give_back()
            return False
        if error is not None and await self._is_due_to_stop(error):
            reason = run.trace.mask(failures.report_of(error).text)[:REASON_CHARACTERS_MAX]
            run.warn(f"task {run.short} is released, since this worker is stopping: {reason}")
            self._has_failed_in_stop = True
            await self._give_back()
            return True
        is_own_error = error is not None and not run.attempt.is_interrupted
        if error is not None and not run.unfit and not failures.is_verdict(error):
            run.unfit = unfit_for(error)
        if is_own_error and run.unfit and run.loop:
            if not run.attempt.must_terminate:
                await even_if_cancelled(partial(self._leave, run.loop, run.unfit))
                return True
            # The run was to end anyway, as with its machine's rights. The task has not failed.
            run.handle(events.Interrupted())
            is_own_error = False
        try:
            ending = self._failure(error) if error and is_own_error else self._success(result)
        except Fail as refusal:
            error = refusal
            # The traceback would show only this module.
            ending = self._failure(refusal.with_traceback(None))
        run.handle(events.Exited(ending))
        report = run.attempt.report()
        if report.outcome is Outcome.STOPPED:
            run.warn(f"task {run.short} was stopped: {report.text}; see: mesh why {run.short}")
        await even_if_cancelled(partial(self._send, await self._judged(report, error)))
        return True

    async def _leave(self, loop: Loop, unfit: Unfit) -> None:
        """Use no attempt. If no other worker has gone on with the task meanwhile, ask a person."""
        run = self._run
        reason = run.trace.mask(unfit.reason)[:REASON_CHARACTERS_MAX]
        if not unfit.is_of_code:
            await loop.leave_for_rights(run.id, reason)
        if unfit.is_of_code and loop.leave(run.id, reason):
            loop.take_back(run.id)
            text = f"No worker can go on: {reason}. Start a worker with that code, then answer."
            report = Report(Outcome.NEEDS_ANSWER, text)
        else:
            run.warn(f"task {run.short} is left to other workers: {reason}")
            run.observer.cause = "unfit"
            report = Report(Outcome.WORKER_FAILED, reason)
        run.handle(events.Exited(report))
        await self._send(report)

    async def _is_due_to_stop(self, error: BaseException) -> bool:
        """
        Whether *error* counts as an interruption, because the program is stopping.

        A stop may end the handler's own programs and close its clients, which is not the task's
        fault. Any other error during a grace is the handler's own.
        """
        run = self._run
        if run.attempt.is_interrupted or failures.is_verdict(error):
            return False
        with anyio.move_on_after(SIGNAL_ECHO_S, shield=True):
            await TERMINATION.let_signal_arrive()
            if failures.is_from_terminated_program(error):
                # SIGTERM reaches the processes of a service in any order, so wait briefly for this
                # process's own signal.
                while not run.link.is_stopping:  # noqa: ASYNC110 - a signal's handler changes it
                    await anyio.sleep(_STOP_POLL_S)
                return True
        return run.link.termination.may_cause_errors or run.link.background.is_ending()

    async def _settle_concluded(self, error: BaseException | None) -> bool:
        """Settle a run that has reported its own outcome; return whether to suppress *error*."""
        run = self._run
        is_unexpected = error is not None and not run.attempt.is_interrupted
        if is_unexpected and run.origin is Origin.SERVE and isinstance(error, Exception):
            self._log_failure(f"the handler failed after it had ended task {run.short}", error)
            run.trace.add_failure(error)
        run.trace.close()
        if run.loop is not None:
            is_done = run.attempt.claim is ClaimState.COMPLETED
            is_sound = is_done or (run.has_new_step and has_ended_in_a_wait(run.attempt))
            await self._judged(Report(Outcome.DONE if is_sound else Outcome.DEFERRED), None)
        await self._say_finished()
        return not is_unexpected or run.origin is Origin.SERVE

    async def _say_finished(self) -> None:
        """
        Tell the node that the run is over, so that it may offer the task to this machine again.

        This is needed when the program has ended the claim itself, since no final report follows.
        """
        run = self._run
        if run.is_from_loop and run.link.has_node:
            with anyio.move_on_after(RELEASE_S_MAX, shield=True), suppress(MeshError):
                await run.link.ask("worker_status", node=run.id, attempt=run.number, finished=True)

    def _success(self, result: object) -> Report:
        """Return the report of a run that has returned; raise Fail if *result* cannot be stored."""
        if self._run.attempt.is_interrupted:
            return Report(Outcome.INTERRUPTED)
        try:
            return Report(Outcome.DONE, done_arguments=result_arguments(result))
        except UsageError as error:
            # Another run of the same handler would be paid for, and end the same way.
            raise Fail(error.message) from error

    def _failure(self, error: BaseException) -> Report:
        run = self._run
        report = failures.report_of(error)
        if report.outcome is not Outcome.TASK_FAILED:
            return report
        run.observer.note_failure(error)
        report = evolve(report, text=run.trace.mask(report.text)[:REASON_CHARACTERS_MAX])
        details = None if failures.is_meant(error) else error
        self._log_failure(f"task {run.short} failed: {report.text}", details)
        if error.__traceback__ is not None:
            run.trace.add_failure(error)
        return report

    def _log_failure(self, text: str, error: BaseException | None) -> None:
        """Log an error whose traceback is printed without the secrets in its messages."""
        run = self._run
        if not _log.isEnabledFor(logging.ERROR):
            return
        details = None if error is None else (type(error), error, error.__traceback__)
        record = _log.makeRecord(
            _log.name, logging.ERROR, __file__, 0, "%s", (printable(text),), details
        )
        if error is not None:
            lines = "".join(traceback.format_exception(error))
            record.exc_text = printable(run.trace.mask(lines)).rstrip()
        record.__dict__.update(run.observer.log_fields())
        with run.observer.in_span():
            _log.handle(record)

    async def _judged(self, report: Report, error: BaseException | None) -> Report:
        """Let the loop's pacer decide whether a failure uses one of the task's attempts."""
        run = self._run
        if run.loop is None or run.began_s is None:
            return report
        has_failed = report.outcome is Outcome.TASK_FAILED
        source = failures.source_of(error) if has_failed and error is not None else None
        with anyio.CancelScope(shield=has_failed):
            judged = await run.loop.record(run.id, report, source, began_s=run.began_s)
        may_run_again = run.view["fields"].get("max_retries") != 0
        return judged if may_run_again else report

    async def _send(self, report: Report) -> None:
        """Report an outcome. If the node refuses it, fail the task instead where possible."""
        run = self._run
        is_served = run.origin is Origin.SERVE
        is_done = report.outcome is Outcome.DONE
        run.trace.close()
        if report.outcome is Outcome.WORKER_FAILED:
            # A release carries no reason.
            with suppress(MeshError):
                kind = "unfit" if run.observer.cause == "unfit" else "error"
                note = {"node": run.id, "attempt": run.number, "kind": kind}
                await run.link.ask("worker_note", **note, text=report.text)
        try:
            await self._end(report)
        except UsageError as refusal:
            await self._end(self._failure(Fail(refusal.message, retry=not (is_done and is_served))))
        except Conflict:
            if is_done and not run.is_from_loop:
                raise
            # The task's new holder reports its outcome.
            run.lose()
            if is_done:
                await self._end(Report(Outcome.LOST))
        except (Precondition, Denied) as refusal:
            if run.loop is not None and (unfit := unfit_for(refusal)):
                await self._leave_unreported(run.loop, unfit, report)
            elif is_done and is_served:
                await self._end(self._failure(Fail(refusal.message, retry=True)))
            else:
                raise

    async def _leave_unreported(self, loop: Loop, unfit: Unfit, refused: Report) -> None:
        """Go on with other tasks. If the release is refused too, other members end the claim."""
        run = self._run
        await loop.leave_for_rights(run.id, unfit.reason)
        if refused.outcome is not Outcome.WORKER_FAILED:
            run.warn(f"task {run.short} is left to other workers: {unfit.reason}")
            run.observer.cause = "unfit"
            await self._send(Report(Outcome.WORKER_FAILED, unfit.reason[:REASON_CHARACTERS_MAX]))

    async def _give_back(self) -> None:
        """End the run as interrupted, even if the caller is cancelled."""
        run = self._run
        run.handle(events.Stop())
        run.handle(events.Interrupted())
        run.handle(events.Exited(Report(Outcome.INTERRUPTED)))
        try:
            with anyio.move_on_after(RELEASE_S_MAX, shield=True):
                await self._end_at_once(run.attempt.report())
        except MeshError as error:
            run.warn(f"task {run.short} was not released: {error}")

    async def _end(self, report: Report) -> None:
        await self._run.patiently(partial(self._end_at_once, report))

    async def _end_at_once(self, report: Report) -> None:
        run = self._run
        # If a block is cancelled from outside, its task is released as if it had never run.
        is_served = run.origin is Origin.SERVE and run.began_s is not None
        has_run = is_served or self._has_failed_in_stop
        call = final_call(run.id, report, folder=None, has_run=has_run)
        if call is not None and report.outcome is Outcome.TASK_FAILED:
            # Unlike a command's output, a handler's reason is stored as it is.
            call = Call(call.operation, {**call.arguments, "reason": report.text})
        if (run.is_from_loop or has_run) and not run.has_archived_itself:
            # A lost run has no outcome to report. But if its task was withdrawn, as by a
            # cancellation, the claim may still exist and must be released.
            call = call or Call("release", {"node": run.id})
            if lost := await (await run.claims.queue()).end(call, run.number, run.endings):
                run.handle(events.ClaimChanged(lost))
        elif call is not None:
            await run.claims.polled.end_directly(call)
