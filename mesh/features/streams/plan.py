"""What the replica says about the stream of one part: its runs, and which of their items stand."""

from __future__ import annotations

import hashlib
from typing import NamedTuple

from capability.ids import NodeKey, WorknodeId
from crdt.classes import frozen
from mesh.core.emitted import Mark, marks_in
from mesh.features.tasks.steering.step_questions import confirmation_steps
from mesh.node.node import Node
from mesh.node.output_server import RunKey
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.parts import Part, is_closing, last_part, part_of
from mesh.worknode.pruned import is_spent, is_stub, was_created
from mesh.worknode.stage import END_STAGES
from mesh.worknode.steps import Line, Step, divide_steps, final_line, has_steps, steps_by_signer
from mesh.worknode.task_state import LOST


class Marked(NamedTuple):
    """A mark, the record that has it, and whether that record is in the task's line."""

    mark: Mark
    record: Step
    is_kept: bool


def has_ended(node: Node, address: WorknodeId) -> bool:
    if is_stub(node.replica.store, address):
        return True
    return node.tasks.stage(address, node.now().wall_ms) in END_STAGES.values()


def last_part_of(replica: Replica, address: WorknodeId) -> Part:
    return part_of(replica.store, last_part(replica, address)) or Part(address, 0, 0)


@frozen(kw_only=True)
class Plan:
    """
    The runs of one part, in the order in which they are read.

    Attributes:
        last: The task's last part.
        is_known: The part has reached this node. A cursor may come from a node that is ahead.
        is_ended: The task has ended.
        is_finished: The task has ended, or has gone on in a later part.
        holder: The run that may still emit.
        finisher: The run with which the part has finished. All its items outside steps stand.
    """

    last: Part
    is_known: bool
    is_pruned: bool
    is_ended: bool
    is_finished: bool
    runs: list[RunKey]
    holder: RunKey | None
    finisher: RunKey | None
    marks: dict[RunKey, list[Marked]]

    @classmethod
    def of(cls, node: Node, part: Part) -> Plan:
        """Cost: O(the part's steps and claims)."""
        replica = node.replica
        store = replica.store
        task = part.id
        state = store.task_state(task)
        last = last_part_of(replica, part.address)
        is_ended = has_ended(node, part.address)
        is_finished = is_ended or last.number > part.number
        # A claim that has lost a race comes before the winner, whichever arrived first.
        claims = sorted(
            (attempt, state.outcomes.get(claim.at) != LOST, author, claim.at)
            for (author, attempt), claim in state.claims.items()
            if not is_closing(store, task, attempt)
        )
        by_dot = {at: RunKey(task, author, attempt) for attempt, _, author, at in claims}
        runs = list(by_dot.values())
        restarted_on = _restarted_on(replica, last._replace(number=part.number), runs)
        return cls(
            last=last,
            is_known=was_created(store, task),
            is_pruned=is_spent(store, task),
            is_ended=is_ended,
            is_finished=is_finished,
            runs=runs,
            holder=None if is_finished or state.holder is None else by_dot.get(state.holder.at),
            finisher=_finisher(replica, runs, restarted_on) if is_finished else None,
            marks=_marks(replica, task, restarted_on),
        )

    def kept_before(self, index: int) -> list[str]:
        """Return the ids of the items that stand of the runs before *index*."""
        earlier = (it for run in self.runs[:index] for it in self.marks.get(run, ()))
        return [it.mark.id for it in earlier if it.is_kept]

    def digest_before(self, index: int) -> str:
        """Return a digest of what stands of the runs before *index*."""
        digest = hashlib.blake2b(digest_size=4)
        for run in self.runs[:index]:
            kept = [it.mark.id for it in self.marks.get(run, ()) if it.is_kept]
            if kept or run == self.finisher:
                digest.update(run.author + repr((run.attempt, kept, run == self.finisher)).encode())
        return digest.hexdigest()


def _restarted_on(replica: Replica, part: Part, runs: list[RunKey]) -> NodeKey | None:
    """If both sides of a split have restarted *part*, return the node whose input has won."""
    following = part.shifted(1).id
    if len({run.author for run in runs}) < 2 or not has_steps(replica.store, following):
        return None
    return divide_steps(replica, following, confirmation_steps(replica, following)).started_on


def _finisher(replica: Replica, runs: list[RunKey], restarted_on: NodeKey | None) -> RunKey | None:
    if not runs:
        return None
    if restarting := [run for run in runs if run.author == restarted_on]:
        return restarting[-1]
    task = runs[0].task
    if (result := replica.store.task_state(task).result) is not None:
        run = RunKey(task, replica.author_of(result.at), result.attempt)
        if run in runs:
            return run
    return runs[-1]


def _marks(
    replica: Replica, task: WorknodeId, restarted_on: NodeKey | None
) -> dict[RunKey, list[Marked]]:
    records = [(signer, step) for signer, step in steps_by_signer(replica, task) if step.marks]
    if not records:
        return {}
    kept = {(step.run, step.number) for step in _line(replica, task, restarted_on).steps}
    marks: dict[RunKey, list[Marked]] = {}
    for signer, step in records:
        is_kept = (step.run, step.number) in kept
        of_run = marks.setdefault(RunKey(task, signer, step.attempt), [])
        of_run += (Marked(mark, step, is_kept) for mark in marks_in(step.marks))
    return marks


def _line(replica: Replica, task: WorknodeId, restarted_on: NodeKey | None) -> Line:
    confirmations = confirmation_steps(replica, task)
    # A delivery begins a new era, but its steps stand for as long as the delivery does.
    if restarted_on is None and history_of(replica.store, task).current is not None:
        return final_line(replica, task, confirmations)
    return divide_steps(replica, task, confirmations, restarted_on).kept
