"""
Discarded runs: what a task's runs have done outside the line with which the task went on.

After a partition, each side may have stored steps. Mostly both have made the same ones, which is
the price of running at least once, and is only listed. If the discarded run took another path, or
ended otherwise, the task's effects may contradict each other, so a person must look.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final, TypedDict

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from crdt.hlc import milliseconds
from mesh.core import step_keys
from mesh.core.agent_steps import tag_drawn_by, without_drawn_tags
from mesh.features.agents.claim_views import result_summary
from mesh.features.agents.questions import threads_of
from mesh.features.reporting.finished.repeat_advice import (
    DESPITE_MAJORITY,
    DESPITE_SHARE,
    DESPITE_SHARE_BY_REGION,
)
from mesh.features.tasks.outcomes.results import result_text
from mesh.features.tasks.steering.step_questions import confirmation_steps
from mesh.operations.context import Context
from mesh.operations.timeslice import query_slices
from mesh.replica.replica import Replica
from mesh.worknode.backlog.task import SHARE, WHEN_APART
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.lookup.names import short_id
from mesh.worknode.resumption.parts import place_of
from mesh.worknode.resumption.steps import (
    DividedSteps,
    Step,
    divide_steps,
    has_steps,
    steps_by_signer,
    waits_among,
)
from mesh.worknode.state.task_state import FAILED, FREE, is_status_change
from mesh.worknode.swarms.hosts import majority_of
from mesh.worknode.syntax.text import id_text, iso

#: The discarded steps of one task that `mesh show` lists, and those that a report does.
LISTED_MAX: Final = 200
REPORTED_MAX: Final = 10
_NAMED_MAX: Final = 3
#: The later parts that are read to find the side with which a restarted task went on.
_PARTS_MAX: Final = 50
_CALL_NUMBER: Final = re.compile(r" \(\d+\)")


class DiscardedStep(TypedDict):
    """A step that has run and was stored, but whose result the task does not use."""

    name: str
    machine: str
    at: str


class Repeats(TypedDict, total=False):
    """What a report adds to its duplicated tasks, if any of them has discarded steps."""

    #: By the id of the task.
    discarded_steps: dict[str, list[DiscardedStep]]
    remedy_for_repeats: str


async def repeats(context: Context, tasks: Iterable[WorknodeId]) -> Repeats:
    """Return the first discarded steps of each of the *tasks*, and what avoids them."""
    slices = query_slices(context.node)
    found = {}
    for task in tasks:
        if steps := discarded_steps(context, task):
            found[task] = steps[:REPORTED_MAX]
        await slices.next()
    await context.node.settled()
    if not found:
        return {}
    return {
        "discarded_steps": {id_text(task): steps for task, steps in found.items()},
        "remedy_for_repeats": _remedy(context, found),
    }


def discarded_steps(context: Context, task: WorknodeId) -> list[DiscardedStep]:
    """Return a task's first discarded steps, in the order of time. Waits are left out."""
    replica = context.node.replica
    if not _may_have_two_lines(replica, task):
        return []
    label = context.labels()
    actions = sorted(_divided(replica, task).discarded_actions(), key=lambda it: it[1].hlc)
    return [
        {
            "name": step.name,
            "machine": label(signer) or signer.hex()[:8],
            "at": iso(milliseconds(step.hlc)),
        }
        for signer, step in actions[:LISTED_MAX]
    ]


def _remedy(context: Context, tasks: Iterable[WorknodeId]) -> str:
    """Name the settings that would have kept a partition from repeating the steps of *tasks*."""
    replica = context.node.replica
    settings = context.node.tasks.settings
    swarms, causes = [], []
    for task in tasks:
        above = lineage(replica.store, task)[1:]
        if settings.hosts_of(above) is not None:
            causes.append(DESPITE_MAJORITY)
        elif settings.shared_since_ms(above) is not None:
            is_by_region = settings.is_shared_by_region(task)
            causes.append(DESPITE_SHARE_BY_REGION if is_by_region else DESPITE_SHARE)
        else:
            swarm = next((it for it in above if kind_of(replica.store, it) == "swarm"), None)
            swarms.append("SWARM" if swarm is None else short_id(replica, swarm))
    remedies = [f"steps ran twice {cause}" for cause in dict.fromkeys(causes)]
    if swarms:
        remedies.append(
            "so that only one side of a partition starts a task: mesh update "
            f"{' '.join(dict.fromkeys(swarms))} --set when_apart=share, and to keep tasks in their "
            "regions also --set share_by=region"
        )
    return "; ".join(remedies)


def divergence_of(replica: Replica, task: WorknodeId) -> str | None:
    """Say how a discarded run contradicts the run that has completed *task*, if one does."""
    state = replica.store.task_state(task)
    if state.result is None or not _may_have_two_lines(replica, task):
        return None
    if divergence := _restarted_elsewhere(replica, task):
        return divergence
    steps = _divided(replica, task)
    actions = [step for _, step in steps.discarded_actions()]
    all_steps = [*steps.kept.steps, *(step for _, step in steps.discarded)]
    if others := _on_another_path(actions, steps.kept.steps, all_steps):
        return f"a discarded run took another path, and ran {_named(others)}"
    if wait := _first_other_outcome(replica, task, steps):
        if after := [step for step in actions if step.hlc > wait.hlc]:
            return f"a discarded run got another outcome of {_named([wait])}, then {_named(after)}"
        summaries = {result_summary(replica, it) for it in state.alternates}
        if summaries - {result_summary(replica, state.result)}:
            return f"a discarded run got another outcome of {_named([wait])}, and another result"
    return _failed_elsewhere(replica, task) or contradicted_end(replica, task)


def contradicted_end(replica: Replica, task: WorknodeId) -> str | None:
    """
    Say how another run of a completed task has ended, if it differs and a majority was to decide.

    Elsewhere two results are expected after a partition, and a model's seldom agree.
    """
    state = replica.store.task_state(task)
    if state.result is None or len(state.claims) < 2 or not _is_below_majority(replica, task):
        return None
    kept = result_text(replica, task, state.result)
    for other in state.alternates:
        if result_text(replica, task, other) != kept:
            name = _name_of(replica, replica.author_of(other.at))
            return f"it got another result on {name}, where a caller may have acted on that"
    return _failed_elsewhere(replica, task)


def _is_below_majority(replica: Replica, task: WorknodeId) -> bool:
    store = replica.store
    return any(
        majority_of(store, swarm) and store.value(swarm, NS_PLAIN, WHEN_APART) == SHARE
        for swarm in lineage(store, task)[1:]
    )


def _name_of(replica: Replica, machine: NodeKey) -> str:
    return replica.label(machine) or machine.hex()[:8]


def _restarted_elsewhere(replica: Replica, task: WorknodeId) -> str | None:
    """Say what only one side has done, if one run has ended *task* and another restarted it."""
    place = place_of(replica.store, task)
    following = steps_by_signer(replica, place.shifted(1).id)
    restarters = {signer for signer, step in following if step.key == step_keys.START_KEY}
    if not restarters:
        return None
    state = replica.store.task_state(task)
    results = filter(None, (state.result, *state.alternates))
    ends = {(replica.author_of(result.at), result.attempt) for result in results}
    stored = steps_by_signer(replica, task)
    finishers = {signer for signer, step in stored if (signer, step.attempt) in ends} - restarters
    if not finishers:
        return None
    later = [step for _, step in following]
    for number in range(2, _PARTS_MAX):
        later += [step for _, step in steps_by_signer(replica, place.shifted(number).id)]
    restarted = [step for signer, step in stored if signer not in finishers] + later
    own = _actions([step for signer, step in stored if signer in finishers])
    others = _on_another_path(own, restarted, [*own, *restarted]) + _actions(later)
    if not others:
        return None
    return f"one run has ended it and another has restarted it, and only one ran {_named(others)}"


def _actions(steps: list[Step]) -> list[Step]:
    waits = waits_among(steps)
    return [step for step in steps if step.key not in waits and not step_keys.is_note(step.key)]


def _may_have_two_lines(replica: Replica, task: WorknodeId) -> bool:
    return has_steps(replica.store, task) and len(replica.store.task_state(task).claims) > 1


def _divided(replica: Replica, task: WorknodeId, parts_max: int = _PARTS_MAX) -> DividedSteps:
    """Divide a task's steps. If both sides have restarted it, its next part decides which won."""
    confirmations = confirmation_steps(replica, task)
    divided = divide_steps(replica, task, confirmations)
    following = place_of(replica.store, task).shifted(1).id
    is_contested = bool(divided.discarded or divided.started_on)
    if is_contested and parts_max and has_steps(replica.store, following):
        winner = _divided(replica, following, parts_max - 1).started_on
        return divide_steps(replica, task, confirmations, winner)
    return divided


def _first_other_outcome(replica: Replica, task: WorknodeId, steps: DividedSteps) -> Step | None:
    """Return the first discarded wait that has read another message or answer than the kept one."""
    questions = {thread.call.partition(" ")[2] for thread in threads_of(replica, task)}

    def outcome(wait: Step) -> str | None:
        # The text of a wait whose time is up has its deadline, which each line sets for itself.
        has_value = wait.key in questions or step_keys.taken_message(wait.arguments) is not None
        return wait.text if has_value else None

    kept = {step.key: outcome(step) for step in steps.kept.steps}
    waits = (step for _, step in steps.discarded if step.key in steps.waits and step.key in kept)
    others = (wait for wait in waits if outcome(wait) != kept[wait.key])
    return min(others, key=lambda wait: wait.hlc, default=None)


def _failed_elsewhere(replica: Replica, task: WorknodeId) -> str | None:
    """Say which machine had given the task up, while another machine completed it."""
    result = replica.store.task_state(task).result
    assert result is not None
    changes = filter(is_status_change, replica.store.worknodes[task].steps)
    last = max((it for it in changes if it.value in {FAILED, *FREE}), default=None)
    if last is None or last.value != FAILED:
        return None
    machine = replica.author_of(last.at)
    if machine == replica.author_of(result.at):
        return None
    return f"it has failed on {_name_of(replica, machine)}, where a caller may have acted on that"


def _on_another_path(steps: list[Step], path: Iterable[Step], known: list[Step]) -> list[Step]:
    """
    Return those of *steps* that *path* lacks, comparing the names that the handler has given.

    The numbers of calls are ignored, so more rounds of a loop are not another path. So are the
    random tags that *known* steps have drawn for agents' runs.
    """
    tags = {tag_drawn_by(step.name, step.text) for step in known}

    def given_name(step: Step) -> str:
        return without_drawn_tags(_CALL_NUMBER.sub("", step.name), tags)

    names = set(map(given_name, path))
    return [step for step in steps if given_name(step) not in names]


def _named(steps: Iterable[Step]) -> str:
    names = list(dict.fromkeys(f"{step.name:.60}" for step in steps))
    return ", ".join(names[:_NAMED_MAX]) + (", …" if len(names) > _NAMED_MAX else "")
