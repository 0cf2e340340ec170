"""`mesh tell`: sending a message and, if it is to a task, saying what will come of it."""

from __future__ import annotations

from collections import defaultdict
from typing import Final, Literal, NamedTuple

from capability.errors import CapabilityError
from capability.ids import WorknodeId
from mesh.core.errors import Denied, MeshError, UsageError
from mesh.features.agents.claim_views import current_delivery, holder_name, is_unresponsive
from mesh.features.agents.questions import answer_hint
from mesh.features.landing.corrections import CORRECTED, RETURN_REASON, is_steerable, may_be_pushed
from mesh.features.landing.queue import return_delivery
from mesh.features.landing.records import target_of
from mesh.features.memory import messages
from mesh.features.policy.edits import speaks_for_person
from mesh.features.tasks.steering.instructions import is_handlers, is_workers, version_of
from mesh.operations.args import TellArgs
from mesh.operations.context import Context
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lifecycle.stage import Stage
from mesh.worknode.lookup.names import short_id
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.task_state import Step
from mesh.worknode.syntax.text import id_bytes

Effect = Literal[
    "next_run", "next_turn", "interrupt", "unknown", "inbox", "returned", "return_requested",
    "flagged", "ended",
]  # fmt: skip

_FLAGGED: Final = 'the work is flagged "instructions changed"'
_NEXT_RUN: Final = "it will be in the prompt of the task's next run"
_UNLESS_READ: Final = f"a Python handler has no prompt, so unless it reads its inbox, {_FLAGGED}"
_NAMED_MAX: Final = 5
#: What a person must do before a task in such a stage runs again.
_FIRST_STEPS: Final = {
    Stage.FAILED: "mesh redrive {task}",
    Stage.PAUSED: "mesh why {task}",
}


class Told(messages.MessageView):
    """A message that was sent. For one to a task, `outlook` has its `effect` in words."""

    effect: Effect | None
    outlook: str | None


class _Outlook(NamedTuple):
    effect: Effect
    text: str


async def tell(context: Context, args: TellArgs) -> Told:
    address, name = await messages.address_of(context, args["to"])
    task = id_bytes(address)
    is_now = args["now"]
    store = context.node.replica.store
    if task is None or kind_of(store, task) not in CLAIMABLE:
        if is_now:
            raise UsageError(
                f"--now interrupts the agent of a task, and {args['to']!r:.80} is not a task",
                hint="name the task (mesh agents lists what each has claimed), or leave out --now",
            )
        sent = await messages.send(context, address, name, args["text"])
        return {**sent, "effect": None, "outlook": None}
    is_person = speaks_for_person(context, task)
    if is_now and not is_person:
        raise Denied(
            "an agent that works on a task cannot use --now: only a person's message interrupts",
            hint="leave out --now; the message is then in the task's work log",
        )
    mark = {"is_person": is_person, "is_now": is_now, "was_open": not _has_ended(context, task)}
    mark["descends"] = is_person
    sent = await messages.send(context, address, name, args["text"], correction=mark)
    await context.node.settled()
    outlook = await _follow_through(context, task, is_person=is_person, is_now=is_now)
    below = _below(context, task, is_now=is_now) if is_person else []
    return {**sent, "effect": outlook.effect, "outlook": ". ".join([outlook.text, *below])}


def _below(context: Context, parent: WorknodeId, *, is_now: bool) -> list[str]:
    """Say what comes of a person's message in the open tasks below *parent*, by outcome."""
    replica = context.node.replica
    by_text = defaultdict[str, list[WorknodeId]](list)
    for task in filter(context.can_see, sorted(context.node.tasks.links.subtree(parent))):
        if _has_ended(context, task) or checked_task(replica.store, task):
            continue
        holder = replica.store.task_state(task).holder
        if _stage(context, task) in {Stage.REVIEW, Stage.LANDING}:
            text = "delivered already, and left as it is; mesh tell SUBTASK --now takes it back"
        elif holder is None:
            text = "it will be in the prompt"
        elif is_workers(replica, holder):
            text = _during_run(context, task, holder, is_now=is_now, may_return=False).text
        else:
            text = "the holder has it in its inbox"
        by_text[text].append(task)

    def named(tasks: list[WorknodeId]) -> str:
        names = ", ".join(short_id(replica, task) for task in tasks[:_NAMED_MAX])
        more = f" and {len(tasks) - _NAMED_MAX} more" if tasks[_NAMED_MAX:] else ""
        noun = "Subtasks" if len(tasks) > 1 else "Subtask"
        return f"{noun} {names}{more}"

    return [f"{named(tasks)}: {text}" for text, tasks in sorted(by_text.items(), reverse=True)]


def _stage(context: Context, task: WorknodeId) -> Stage | None:
    return context.node.tasks.stage(task, context.node.now().wall_ms)


def _has_ended(context: Context, task: WorknodeId) -> bool:
    return _stage(context, task) in {Stage.DONE, Stage.CANCELLED, None}


async def _follow_through(
    context: Context, task: WorknodeId, *, is_person: bool, is_now: bool
) -> _Outlook:
    replica = context.node.replica
    stage = _stage(context, task)
    short = short_id(replica, task)
    holder = replica.store.task_state(task).holder
    if _has_ended(context, task):
        return _Outlook("ended", f"the task has ended, so no agent reads it: mesh reopen {short}")
    is_delivered = current_delivery(replica, task) is not None
    if is_person and is_delivered and stage in {Stage.REVIEW, Stage.LANDING}:
        if is_steerable(replica, task):
            return await _after_delivery(context, task, is_now=is_now)
    elif holder is not None and not is_delivered:
        if not is_workers(replica, holder):
            text = f"{holder_name(context, holder)} has it in its inbox"
            if is_person and is_handlers(replica, holder):
                text += f"; {_UNLESS_READ}"
            return _Outlook("inbox", text)
        if is_person:
            return _during_run(context, task, holder, is_now=is_now, may_return=is_now)
    step = _FIRST_STEPS.get(stage or Stage.READY)
    if stage is Stage.NEEDS_ANSWER:
        step = answer_hint(replica, task)
    waits = f", which waits for a person: {step.format(task=short)}" if step else ""
    claims = replica.store.task_state(task).claims.values()
    last = max(claims, key=lambda claim: claim.hlc, default=None)
    if is_person and last is not None and is_handlers(replica, last):
        return _Outlook("next_run", f"it is in the inbox of the next run{waits}; {_UNLESS_READ}")
    return _Outlook("next_run", _NEXT_RUN + waits)


def _during_run(
    context: Context, task: WorknodeId, claim: Step, *, is_now: bool, may_return: bool
) -> _Outlook:
    replica = context.node.replica
    version = version_of(replica, task, claim)
    author = replica.author_of(claim.at)
    can_return = may_return and target_of(replica, task) and not _is_exclusive(context, task)
    otherwise = "its delivery is returned" if can_return else _FLAGGED
    if author != replica.author and is_unresponsive(context, author):
        machine = context.labels()(author) or author.hex()[:8]
        text = f"{machine}, which runs the task, is not responding; unless it is back in time, "
        return _Outlook("unknown", text + _FLAGGED)
    if version is None:
        text = "no agent has begun a turn; if this run is of a task command or an older worker, "
        return _Outlook("unknown", text + otherwise)
    if not version.turns_left:
        effect: Effect = "return_requested" if can_return else "flagged"
        return _Outlook(effect, f"the agent gets no further turn in this attempt, so {otherwise}")
    if is_now:
        return _Outlook("interrupt", "the agent is interrupted, and continues with this message")
    return _Outlook("next_turn", "the agent gets it when its turn ends; --now would interrupt it")


def _is_exclusive(context: Context, task: WorknodeId) -> bool:
    return context.node.replica.store.worknodes[task].is_exclusive


async def _after_delivery(context: Context, task: WorknodeId, *, is_now: bool) -> _Outlook:
    if _is_exclusive(context, task):
        return _Outlook("flagged", f"the task is delivered and must not run twice, so {_FLAGGED}")
    if may_be_pushed(context.node.replica, task):
        return _Outlook("flagged", f"the delivery is being pushed; if that succeeds, {_FLAGGED}")
    if not is_now:
        return _Outlook("flagged", f"the task is delivered, so {_FLAGGED}; --now takes it back")
    try:
        await return_delivery(context, task, CORRECTED, RETURN_REASON, ())
    except MeshError, CapabilityError:
        # A lander has it, or the caller may not claim. The message stands in any case.
        if target_of(context.node.replica, task) is None:
            return _Outlook("flagged", f"you could not take the delivery back, so {_FLAGGED}")
        return _Outlook("return_requested", "its lander returns the delivery instead of pushing it")
    return _Outlook("returned", f"the delivery is returned without using an attempt; {_NEXT_RUN}")
