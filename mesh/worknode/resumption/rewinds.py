"""
A *rewind*: a fresh start whose first run is a copy of the task's earlier records.

That copy is read like any other run.

A copy may need many entries. But a run counts only once its first record has arrived, and only that
record names the era. So the other records are stored beforehand, and change nothing. The first is a
small note, which is stored together with the fresh start.
"""

from __future__ import annotations

import json
from collections.abc import Container, Iterator
from typing import Final

from attrs import evolve

from capability.ids import WorknodeId
from mesh.core import step_keys
from mesh.core.writes import Write
from mesh.worknode.resumption.steps import Line, Step, is_yes, step_batches

#: These records describe the earlier line itself, so a copy must not have them. A part's start
#: stays in the part's first era.
_NEVER_COPIED: Final = frozenset({step_keys.FLAG_KEY, step_keys.START_KEY, step_keys.REWIND_KEY})


def position_of(line: Line, name: str) -> int | None:
    """Return where the first record of the step *name*, or of a step within it, is in *line*."""
    for position, step in enumerate(line.steps):
        if _is_of_a_call(step) and (step.name == name or step.name.startswith(f"{name} / ")):
            return position
    return None


def step_names(steps: list[Step]) -> list[str]:
    """Return the names that `position_of` finds among *steps*, in their order."""
    return list(dict.fromkeys(step.name for step in steps if _is_of_a_call(step)))


def _is_of_a_call(step: Step) -> bool:
    is_other_note = step_keys.is_patch(step.key) or step.key == step_keys.LEFT_OUT_KEY
    return step.key not in _NEVER_COPIED and not is_other_note


def kept_records(line: Line, cut: int, confirmations: Container[str]) -> list[Step]:
    """Return what a rewind keeps of the records before the position *cut*."""
    before = [step for step in line.steps[:cut] if step.key not in _NEVER_COPIED or step.marks]
    is_cut = cut < len(line.steps)
    # `task.patched` decides again for the steps that run again.
    while is_cut and before and step_keys.is_patch(before[-1].key):
        before.pop()
    # A yes is never copied, or one approval could be used for any number of payments.
    ended = {it.key for it in before if not is_yes(it, confirmations)}
    # A later record may have replaced a step's error, or given its message back.
    changed_later = {step_keys.call_key_of(it.key) for it in line.steps[cut:] if _is_of_a_call(it)}

    def is_kept(step: Step) -> bool:
        call = step_keys.call_key_of(step.key)
        if step.key in _NEVER_COPIED or is_yes(step, confirmations):
            return False
        if step_keys.is_beginning(step.key):
            return True
        if call in changed_later:
            return False
        # An unfinished question or wait begins again.
        return call in ended or not step_keys.is_anchor(step.key)

    return [
        step if is_kept(step) else _left_out(step) for step in before if is_kept(step) or step.marks
    ]


def _left_out(step: Step) -> Step:
    """Return a note with only the marks of *step*, so that its emitted items still stand."""
    return evolve(step, key=step_keys.LEFT_OUT_KEY, text='""', details="", arguments="", within="")


def copy_batches(task: WorknodeId, run: str, records: list[Step]) -> Iterator[list[Write]]:
    """Yield the batches that store *records* as the *run*, apart from its first record."""
    for number, step in enumerate(records, 1):
        copy = evolve(step, run=run, number=number, original=step.source)
        yield from step_batches(task, copy, "", None)


def first_writes(task: WorknodeId, run: str, era: str, era_of_children: str) -> list[Write]:
    """Return the writes with which the copy *run* becomes the line of *era*."""
    note = Step(
        run=run, number=0, attempt=0, key=step_keys.REWIND_KEY, name="redrive", duration_ms=0,
        text=json.dumps(era_of_children),
    )  # fmt: skip
    return [write for batch in step_batches(task, note, era, None) for write in batch]
