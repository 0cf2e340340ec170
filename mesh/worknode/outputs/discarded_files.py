"""
A file belongs to the run that has attached it, and is *discarded* with that run's work.

A file's run is its machine's latest claim before it. A later run that resumes from a step keeps
the files of that step, so the step that the run stored next decides, if there is one.
"""

from __future__ import annotations

from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import dot_entry
from mesh.core import step_keys
from mesh.core.writes import SetRegister, Write
from mesh.worknode.lookup.reading import Readable
from mesh.worknode.outputs.files import FileRecord
from mesh.worknode.resumption.parts import has_ever_restarted, has_successor
from mesh.worknode.resumption.steps import divide_steps, fresh_start_hlc, steps_by_signer
from mesh.worknode.state.store import Store
from mesh.worknode.state.task_state import LOST, TAKEN_OVER, Step, TaskState

#: Another run has attached the same file, which has only one record. It is never discarded.
_OF_SEVERAL_RUNS: Final = "_of_several_runs"


def _claim_before(state: TaskState, author: NodeKey, hlc: int) -> Step | None:
    earlier = (it for (by, _), it in state.claims.items() if by == author and it.hlc <= hlc)
    return max(earlier, key=lambda claim: claim.hlc, default=None)


def _created_hlc(store: Store, file: WorknodeId) -> int:
    creation = store.creation(file)
    return 0 if creation is None else creation[1].hlc


def repetition_writes(store: Store, record: FileRecord, author: NodeKey) -> list[Write]:
    """Return the writes for a file that *author* attaches again."""
    state = store.task_state(record.owner)
    holder = state.holder
    is_running = holder is not None and store.order(dot_entry(holder.at))[0] == author
    if not is_running or store.value(record.id, NS_PLAIN, _OF_SEVERAL_RUNS):
        return []
    first = _claim_before(state, record.author, _created_hlc(store, record.id))
    is_other_run = first is not None and first != holder
    return [SetRegister(record.id, NS_PLAIN, _OF_SEVERAL_RUNS, True)] if is_other_run else []


def is_discarded(replica: Readable, record: FileRecord) -> bool:
    """Whether a done task's result is not built on the run that has attached this file."""
    store = replica.store
    task = record.owner
    state = store.task_state(task)
    if len(state.claims) < 2 or (result := state.result) is None:
        return False
    # After a restart, only later parts tell which run has counted.
    has_parts = has_ever_restarted(store, task) or has_successor(store, task)
    if has_parts or store.value(record.id, NS_PLAIN, _OF_SEVERAL_RUNS):
        return False
    hlc = _created_hlc(store, record.id)
    claim = _claim_before(state, record.author, hlc)
    if claim is None or claim.hlc < fresh_start_hlc(store, task):
        return False
    run = record.author, claim.attempt
    if run == (store.order(dot_entry(result.at))[0], result.attempt):
        return False
    for signer, step in steps_by_signer(replica, task):
        is_action = not step_keys.is_note(step.key)
        if (signer, step.attempt) == run and step.hlc > hlc and is_action:
            return (signer, step) in divide_steps(replica, task, ()).discarded
    for other in state.alternates:
        if run == (store.order(dot_entry(other.at))[0], other.attempt):
            return hlc < other.hlc
    return hlc < result.hlc and _had_lost(state, claim, hlc)


def _had_lost(state: TaskState, claim: Step, hlc: int) -> bool:
    """Whether another run had the task in place of *claim* at the time *hlc*."""
    outcome = state.outcomes[claim.at]
    if outcome == TAKEN_OVER:
        return any(claim.hlc < other.hlc < hlc for other in state.claims.values())
    return outcome == LOST
