"""A lander's target, and running the check on it alone."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from typing import Any, Final

from attrs import define, field, frozen

from mesh.core.errors import Precondition
from mesh.core.excerpts import last_lines
from mesh.core.workers import Circumstance, environment_hint
from mesh.worker import confinement
from mesh.worker.git.branches import trailers
from mesh.worker.git.remotes.remote import Remote
from mesh.worker.landing.merge import Merger
from mesh.worker.obstacles import LandingError
from mesh.worker.protocols import Client
from mesh.worker.queue import turn as steps
from mesh.worker.queue.schedule import Blame, LanderPaused, Schedule, TargetFails
from mesh.worker.shell import ShellResult, command_of, mask

#: Output quoted in the log. The attached file has more.
_QUOTED_CHARACTERS_MAX: Final = 2_900


class CheckCannotRun(LandingError, Precondition):
    """The check needs a program that this machine lacks."""

    code = "check_cannot_run"
    is_shared = True
    exits_as = Precondition

    @classmethod
    def of(cls, run: ShellResult) -> CheckCannotRun:
        return cls(
            f"`{mask(run.command)}` cannot run on this machine: {last_lines(run.output, 300)}",
            hint="correct the command, or install what it needs",
        )


@frozen
class TargetBranch:
    """
    What all turns of one lander share.

    Attributes:
        selection: The arguments of `landing_queue`.
        repairs: Whether a failing target gets a repair task.
        protect: The patterns of the files whose changes wait for a person.
        tests: The patterns of the test files.
        on_fetched: Gets each tip that a turn fetches. It ends the turn by raising Conflict.
        lock: Guards *schedule*.
    """

    remote: Remote
    selection: Mapping[str, Any]
    squash: bool = False
    repairs: bool = True
    protect: tuple[str, ...] = field(default=(), kw_only=True)
    tests: tuple[str, ...] = field(default=(), kw_only=True)
    on_fetched: Callable[[Client, str], None] = field(default=lambda *_: None, kw_only=True)
    schedule: Schedule = field(factory=Schedule)
    lock: threading.Lock = field(factory=threading.Lock)

    @property
    def identity(self) -> dict[str, Any]:
        return {"repository": self.selection["repository"], "branch": self.remote.branch}

    def trouble_error(self, command: str) -> Precondition | None:
        """Return why deliveries wait, while the check fails on the target."""
        branch = self.remote.branch
        trouble = self.schedule.trouble
        if trouble is None:
            return None
        name = trouble.setup or f"`{command}`"
        if trouble.blame is Blame.ENVIRONMENT:
            return TargetFails(
                f"{name} now fails on {branch}{_where()}, though that commit has passed before",
                hint=environment_hint(branch, is_setup=trouble.setup is not None),
            )
        if trouble.blame is Blame.TARGET:
            hint = (
                f"push a fix to {branch}, or mark a task as the repair: "
                f"mesh update TASK --set repairs={branch}"
            )
            if confinement.is_confined():
                hint = f"if it passes outside, see what it lacks with `mesh sandbox`; else {hint}"
            return TargetFails(
                f"{name} fails on {branch} itself{_where()}, also without this task", hint=hint
            )
        return LanderPaused(
            f"{name} fails on {branch} on this lander's machine, but passes on another",
            hint="see its output: mesh health; then fix that machine, or land from another",
        )


@define
class TargetJudge:
    """Runs the check on the target alone, and tells the node and the schedule the outcome."""

    target: TargetBranch
    merger: Merger
    client: Client

    def judge(self, commit: str) -> ShellResult:
        """Check *commit*, once more if it fails, and return the last run. Raises CheckCannotRun."""
        turn = steps.Turn(self.target.schedule, has_check=True, patience_s=0)
        event: steps.Event = steps.OnlyTarget(self.merger.tree_of(commit))
        result = None
        while isinstance(action := self.step(turn, event), steps.Check):
            result = self.merger.run_check(commit)
            event = steps.Checked(result.code, result.is_setup)
        assert result is not None
        if isinstance(action, steps.CannotRun):
            raise CheckCannotRun.of(result)
        return result

    def step(self, turn: steps.Turn, event: steps.Event) -> steps.Action:
        with self.target.lock:
            return turn.handle(event, self.client.clock.now())

    def record(self, tip: str, failure: ShellResult | None, waiting: str | None = None) -> None:
        """Record that *tip* has passed, or failed with *failure* while a task is *waiting*."""
        target = self.target
        tree = self.merger.tree_of(tip)
        setup = failure.name if failure and failure.is_setup else None
        arguments = {
            **target.identity,
            "commit": tip,
            "tree": tree,
            "command": command_of(self.merger.check),
            "passed": failure is None,
            "output": failure and f"{quoted(failure)} ({failure.ending}{_where()})".strip(),
            "repair": target.repairs,
            "under": target.selection.get("under"),
            "node": waiting,
            "landed": failure and trailers.landed_task(target.remote.repository, tip),
            "circumstances": self._circumstances(tip, failure),
        }
        answer = self.client.call("landing_target_record", arguments)
        blame = Blame.ENVIRONMENT.value if answer.get("is_environment") else answer["blame"]
        with target.lock:
            target.schedule.judge_target(
                tree, Blame(blame) if blame else None, self.client.clock.now(), setup=setup
            )

    def _circumstances(self, tip: str, failure: ShellResult | None) -> list[Circumstance]:
        is_setup = failure is not None and failure.is_setup
        needed_hosts = failure is not None and not is_setup and failure.may_be_outage
        facts = {Circumstance.SETUP_FAILED: is_setup, Circumstance.NEEDED_HOSTS: needed_hosts}
        if self.target.remote.repository.is_set_up:
            facts[Circumstance.SET_UP] = True
            facts[Circumstance.SERVICES] = bool(self.merger.shell.services)
            # A set-up downloads, so even a confined one depends on more than the tree.
            facts[Circumstance.SEALED] = confinement.current().is_sealed and not is_setup
        if self.target.remote.repository.is_set_up or needed_hosts:
            facts[Circumstance.PASSED_HERE] = self.merger.outcomes(tip).has_passed
        return [fact for fact, holds in facts.items() if holds]


def _where() -> str:
    return " in the sandbox" if confinement.is_confined() else ""


def quoted(run: ShellResult) -> str:
    return last_lines(run.output, _QUOTED_CHARACTERS_MAX)
