"""
What a caller may do with an item now.

An action is an operation with typical arguments. It is allowed if a trial of that operation reaches
a write that the guards and the caller's grants accept. So no rule of rights is repeated here. An
action's `suits` only leaves out what would be accepted, but means nothing in that stage.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple

import trio
from attrs import evolve

from capability.errors import CapabilityError
from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from mesh.core.answers import NO, consent_to
from mesh.core.errors import MeshError
from mesh.features.agents.claim_views import current_delivery
from mesh.features.agents.questions import Thread, open_threads
from mesh.features.policy.gates import missing_verdicts
from mesh.features.tasks.goals import file_requests
from mesh.features.tasks.steering.instructions import is_handlers, is_workers
from mesh.node.trials import WouldWrite, trial
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, handler_of, perform
from mesh.operations.envelope import as_mesh_error
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.delivery import ATTESTED
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.resumption.parts import current_part
from mesh.worknode.resumption.pruned import is_stub
from mesh.worknode.state.store import STATUS
from mesh.worknode.syntax.text import id_text

#: A trial may wait, as a claim does while the node catches up. Its action is then offered, and the
#: real call decides. A guess.
_TRIAL_S_MAX: Final = 2.0
#: Stands for what the person would type.
_TEXT: Final = "text"


class Subject(NamedTuple):
    """The item of an action. `part` is one of its open questions or prerequisites, by id."""

    context: Context
    item: WorknodeId
    stage: Stage | None
    part: str | None

    @property
    def id(self) -> str:
        return id_text(self.item)

    @property
    def is_blocked(self) -> bool:
        return read_fields(self.context.node.replica, self.item).register(*STATUS) == "blocked"

    @property
    def is_deferred(self) -> bool:
        fields = read_fields(self.context.node.replica, self.item)
        return fields.register(NS_PLAIN, "not_before") is not None

    @property
    def is_stub(self) -> bool:
        return is_stub(self.context.node.replica.store, self.item)

    @property
    def question(self) -> Thread | None:
        replica = self.context.node.replica
        threads = open_threads(replica, current_part(replica.store, self.item))
        return next((it for it in threads if self.part in {None, it.question["id"]}), None)

    @property
    def prerequisite(self) -> str | None:
        """An open task that the item waits for, other than its subtasks."""
        links = self.context.node.tasks.links
        awaited = sorted(links.needs(self.item) & set(links.prerequisites(self.item)))
        return self.part or next(map(id_text, awaited), None)


class Action(NamedTuple):
    """An operation with its `arguments`, which is tried if it `suits` its subject."""

    operation: str
    arguments: Callable[[Subject], Mapping[str, Any]]
    suits: Callable[[Subject], object] = lambda _: True


class Verdict(NamedTuple):
    """Whether an action is allowed. One that is not has no `refusal` if it would do nothing."""

    is_allowed: bool
    refusal: MeshError | None = None


def _on(name: str = "node", **more: object) -> Callable[[Subject], Mapping[str, Any]]:
    return lambda subject: {name: subject.id, **more}


def _in(*stages: Stage) -> Callable[[Subject], bool]:
    return lambda subject: subject.stage in stages


def _answer(subject: Subject, *, is_consent: bool) -> Mapping[str, Any]:
    thread = subject.question
    if thread is None:
        return {"node": subject.id, "text": _TEXT}
    word = consent_to(thread.question) if is_consent else NO
    return {"node": subject.id, "text": word, "question": thread.question["id"]}


def _asks_for_consent(subject: Subject) -> object:
    return (
        subject.stage is Stage.NEEDS_ANSWER
        and subject.question
        and consent_to(subject.question.question)
    )


def _takes_answer(subject: Subject) -> bool:
    """A request for files is approved or rejected instead."""
    is_asking = subject.stage is Stage.NEEDS_ANSWER
    return is_asking and not file_requests.requested(subject.context, subject.item)


def _takes_review(subject: Subject) -> bool:
    """A goal may be judged while it is ready, and a request for files while it waits."""
    return subject.stage in {Stage.REVIEW, Stage.NEEDS_ANSWER, Stage.READY, Stage.WAITING}


def _takes_approval(subject: Subject) -> bool:
    context, task = subject.context, subject.item
    delivery = current_delivery(context.node.replica, task)
    awaits_only_check = delivery and missing_verdicts(context, task, delivery) == {ATTESTED}
    return _takes_review(subject) and not awaits_only_check


def _takes_pause(subject: Subject) -> bool:
    if subject.stage is not None:
        return subject.stage in {Stage.WAITING, Stage.READY}
    store = subject.context.node.replica.store
    is_paused = any(isinstance(it, stops.PAUSES) for it in stops.standing(store, subject.item))
    return stops.shows_in_status(store, subject.item) and not is_paused


def _takes_message(subject: Subject, *, is_interruption: bool) -> bool:
    """A Python handler has no prompt, and only `mesh work` can interrupt its agent."""
    replica = subject.context.node.replica
    holder = replica.store.task_state(current_part(replica.store, subject.item)).holder
    if subject.stage is not Stage.RUNNING or holder is None:
        return subject.stage is Stage.LANDING
    return is_workers(replica, holder) if is_interruption else not is_handlers(replica, holder)


_UNSTARTED: Final = (Stage.WAITING, Stage.READY, Stage.PAUSED)
_OPEN: Final = tuple(set(Stage) - {Stage.DONE, Stage.CANCELLED})

#: The actions that a task's view lists.
TASK_ACTIONS: Final[Mapping[str, Action]] = {
    "claim": Action("claim", _on(), _in(*_UNSTARTED)),
    "release": Action("release", _on(force=True), _in(Stage.RUNNING)),
    "complete": Action(
        "update", _on(status="completed"), _in(*_UNSTARTED, Stage.RUNNING, Stage.FAILED)
    ),
    "block": Action(
        "update",
        _on(status="blocked"),
        lambda it: it.stage in {*_UNSTARTED, Stage.RUNNING} and not it.is_blocked,
    ),
    "unblock": Action(
        "update", _on(status="pending"), lambda it: it.stage in _UNSTARTED and it.is_blocked
    ),
    "defer": Action("defer", _on(until="in 1 day"), _in(*_UNSTARTED, Stage.RUNNING)),
    "undefer": Action("defer", _on(until="now"), lambda it: it.stage in _OPEN and it.is_deferred),
    "pause": Action("pause", _on(), _takes_pause),
    "resume": Action("resume", _on()),
    "cancel": Action("cancel", _on(), _in(*_OPEN)),
    "reopen": Action("reopen", _on(), _in(Stage.DONE, Stage.CANCELLED)),
    "revert": Action("reopen", _on(revert=True, reason=_TEXT), _in(Stage.DONE)),
    "redrive": Action("redrive", _on(), _in(Stage.FAILED)),
    "approve": Action("review", _on(approve=True), _takes_approval),
    "reject": Action("review", _on(reject=_TEXT), _takes_review),
    "answer": Action("answer", lambda it: _answer(it, is_consent=False), _takes_answer),
    "consent": Action("answer", lambda it: _answer(it, is_consent=True), _asks_for_consent),
    "tell": Action("tell", _on("to", text=_TEXT), partial(_takes_message, is_interruption=False)),
    "interrupt": Action(
        "tell", _on("to", text=_TEXT, now=True), partial(_takes_message, is_interruption=True)
    ),
    "comment": Action("comment", _on(text=_TEXT)),
    "edit": Action("update", _on(description=_TEXT)),
    "waive": Action(
        "dep_waive", lambda it: {"node": it.id, "on": it.prerequisite}, lambda it: it.prerequisite
    ),
    "create": Action("create", _on("under", title=_TEXT)),
    # An upload stores its content before it writes, and needs the same rights as this.
    "attach": Action("create", _on("under", title=_TEXT, kind="document")),
    "dismiss": Action("close", _on(), lambda it: it.is_stub),
    "archive": Action("archive", _on()),
    "unarchive": Action("unarchive", _on()),
}
#: Those and the ones that only other parts of the web UI offer.
ACTIONS: Final[Mapping[str, Action]] = {
    **TASK_ACTIONS,
    "message": Action("tell", _on("to", text=_TEXT), _in(*_OPEN)),
    "brake": Action("pause", _on(now=True)),
    "set_budget": Action("budget_set", _on(cost=1.0)),
    "set_files": Action("breakdown_files", _on(patterns=_TEXT)),
    "acknowledge": Action("escalation_end", _on("alert")),
}


async def actions_on(context: Context, item: WorknodeId) -> list[str]:
    """Return the names of the `TASK_ACTIONS` that the caller may take on an item now."""
    return [name for name in TASK_ACTIONS if (await verdict_on(context, name, item)).is_allowed]


async def verdict_on(
    context: Context, name: str, item: WorknodeId, part: str | None = None
) -> Verdict:
    """Try the action *name* as the caller, which changes nothing."""
    node = context.node
    action = ACTIONS[name]
    subject = Subject(context, item, node.tasks.stage(item, node.now().wall_ms), part)
    is_restoring = name == "unarchive"
    if is_archived(node.replica.store, item) != is_restoring or not action.suits(subject):
        return Verdict(is_allowed=False)
    operation = OPERATIONS[action.operation]
    arguments = {**action.arguments(subject), "session": context.session}
    if any(argument.name == "person" for argument in operation.arguments):
        arguments["person"] = context.token is not None and context.token.is_browser
    handler_of(operation)  # Its import does not count as a wait.
    # A token's right to the calling operation must not cover the tried one.
    caller = evolve(context, operation="", warnings=[])
    try:
        with trial(), trio.move_on_after(_TRIAL_S_MAX) as waiting:
            await perform(caller, operation, arguments, is_unread=True)
    except WouldWrite:
        return Verdict(is_allowed=True)
    except (MeshError, CapabilityError) as error:
        return Verdict(is_allowed=False, refusal=as_mesh_error(error))
    return Verdict(is_allowed=waiting.cancelled_caught)
