"""What the replica says about the stream of one part: its runs, and which of their items stand."""

from __future__ import annotations

import hashlib
from functools import cache
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from crdt.classes import frozen
from mesh.core import step_keys
from mesh.core.emitted import Mark, marks_in, withdrawn_in
from mesh.features.tasks.steering.step_questions import confirmation_steps
from mesh.node.node import Node
from mesh.node.output_server import RunKey
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.history import history_of
from mesh.worknode.lifecycle.stage import END_STAGES
from mesh.worknode.resumption.parts import Part, is_closing, last_part, part_of, start_of
from mesh.worknode.resumption.pruned import is_spent, is_stub, was_created
from mesh.worknode.resumption.steps import (
    Line,
    Step,
    StepLog,
    continued_line,
    line_of_claim,
    steps_by_signer,
)
from mesh.worknode.state.task_state import LOST
from mesh.worknode.state.task_state import Step as Claim

#: After a split, both sides may have created the same later parts, and a later part decides which
#: side has won. This is the most parts that are searched for that winner.
_PARTS_MAX: Final = 50


class _End(NamedTuple):
    """On which node a part's work has ended, and when."""

    author: NodeKey
    hlc: int


class Marked(NamedTuple):
    """
    A mark, and the record that has it.

    Attributes:
        is_kept: Its items stand: the record is in the task's line, and they are not withdrawn.
        is_withdrawn: A later record of the line has withdrawn them, so no reader is to get them.
    """

    mark: Mark
    record: Step
    is_kept: bool
    is_withdrawn: bool


class Decoded:
    """What one reader has decoded of a part's records, for the next plan."""

    def __init__(self) -> None:
        self.steps = StepLog()
        self.marks_in = cache(marks_in)
        self.withdrawn_in = cache(withdrawn_in)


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
        finisher: The run that has ended, delivered or restarted the part. Its line stands, and so
            do all its items outside steps.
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
    def of(cls, node: Node, part: Part, decoded: Decoded) -> Plan:
        """Cost: O(the part's steps and claims), but only new steps are decoded."""
        replica = node.replica
        store = replica.store
        task = part.id
        state = store.task_state(task)
        last = last_part_of(replica, part.address)
        is_ended = has_ended(node, part.address)
        is_finished = is_ended or last.number > part.number
        claims = _claims(replica, task)
        finisher = _finisher(replica, last._replace(number=part.number), last, is_ended=is_ended)
        holder = next((run for run, claim in claims.items() if claim == state.holder), None)
        return cls(
            last=last,
            is_known=was_created(store, task),
            is_pruned=is_spent(store, task),
            is_ended=is_ended,
            is_finished=is_finished,
            runs=list(claims),
            holder=None if is_finished else holder,
            finisher=finisher,
            marks=_marks(replica, task, finisher, decoded),
        )

    def kept_before(self, index: int) -> list[str]:
        """Return the ids of the standing items that the runs before *index* have emitted."""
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


def _claims(replica: Replica, task: WorknodeId) -> dict[RunKey, Claim]:
    """Return a task's claims in order. One that has lost a race comes before the winner."""
    state = replica.store.task_state(task)
    ordered = sorted(
        (attempt, state.outcomes.get(claim.at) != LOST, author)
        for (author, attempt), claim in state.claims.items()
        if not is_closing(replica.store, task, attempt)
    )
    return {RunKey(task, author, n): state.claims[author, n] for n, _, author in ordered}


def _finisher(
    replica: Replica, part: Part, last: Part, *, is_ended: bool, parts_max: int = _PARTS_MAX
) -> RunKey | None:
    """Return the run with which *part* has finished, if it has. A reviewer may claim it later."""
    claims = _claims(replica, part.id)
    if part.number < last.number:
        end = _restart(replica, part.shifted(1), last, is_ended=is_ended, parts_max=parts_max)
    else:
        end = _completion(replica, part.address)
    if end is not None:
        own = [run for run, it in claims.items() if run.author == end.author and it.hlc < end.hlc]
        if own:
            return own[-1]
    is_over = end is not None or is_ended or part.number < last.number
    return next(reversed(claims), None) if is_over else None


def _completion(replica: Replica, address: WorknodeId) -> _End | None:
    if (delivery := history_of(replica.store, address).current) is not None:
        return _End(delivery.fact.author, delivery.fact.hlc)
    state = replica.store.task_state(address)
    if state.result is None or not state.is_ended:
        return None
    return _End(replica.author_of(state.result.at), state.result.hlc)


def _restart(
    replica: Replica, part: Part, last: Part, *, is_ended: bool, parts_max: int
) -> _End | None:
    """Return the restart that has created *part*. Among several, the part's line decides."""
    starts = {
        step.run: _End(signer, step.hlc)
        for signer, step in steps_by_signer(replica, part.id)
        if step.key == step_keys.START_KEY
    }
    if len(starts) > 1 and parts_max:
        finisher = _finisher(replica, part, last, is_ended=is_ended, parts_max=parts_max - 1)
        confirmations = confirmation_steps(replica, part.id)
        start = start_of(replica, part.id, _line(replica, part.id, finisher), confirmations)
        return None if start is None else starts.get(start.run)
    return next(iter(starts.values()), None)


def _marks(
    replica: Replica, task: WorknodeId, finisher: RunKey | None, decoded: Decoded
) -> dict[RunKey, list[Marked]]:
    # After `mesh redrive --from`, the line has copies. Their items are in the originals' files.
    stored = steps_by_signer(replica, task, decoded.steps)
    records = [(signer, step) for signer, step in stored if step.marks and step.original is None]
    if not records:
        return {}
    line = _line(replica, task, finisher, decoded.steps).steps
    in_line = {step.source for step in line}
    withdrawn = {name for step in line for name in decoded.withdrawn_in(step.marks)}
    marks: dict[RunKey, list[Marked]] = {}
    for signer, step in records:
        of_run = marks.setdefault(RunKey(task, signer, step.attempt), [])
        for mark in decoded.marks_in(step.marks):
            is_withdrawn = mark.id in withdrawn
            is_kept = step.source in in_line and not is_withdrawn
            of_run.append(Marked(mark, step, is_kept, is_withdrawn))
    return marks


def _line(
    replica: Replica, task: WorknodeId, finisher: RunKey | None, read: StepLog | None = None
) -> Line:
    confirmations = confirmation_steps(replica, task)
    if finisher is None:
        return continued_line(replica, task, confirmations, read)
    return line_of_claim(replica, task, (finisher.author, finisher.attempt), confirmations)
