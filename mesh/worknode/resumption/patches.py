"""
Which steps have bypassed a `task.patched` that was true, as after a rollback.

The answer of `task.patched` is a note in the line. Each run that gets the answer true stores that
note again, before its next record. So a run without the note has not made the call: its code is
older, or it has not come that far. `mesh.api.sdk.replay.patches` tells those two cases apart.
"""

from __future__ import annotations

from collections import defaultdict
from typing import Final

from mesh.core import step_keys
from mesh.worknode.resumption.steps import Line, Step

_TRUE: Final = "true"


def bypassing_steps(line: Line) -> dict[str, list[str]]:
    """Return, by the key of each true answer, the later steps of runs that lack that answer."""
    notes = defaultdict[str, list[int]](list)
    for position, step in enumerate(line.steps):
        if step_keys.is_patch(step.key):
            notes[step.key].append(position)
    bypassing = {}
    for key, positions in notes.items():
        if line.steps[positions[-1]].text != _TRUE:
            continue
        patched_runs = {line.steps[position].source.run for position in positions}
        later = filter(_is_progress, line.steps[positions[0] :])
        bypassing[key] = [it.key for it in later if it.source.run not in patched_runs]
    return bypassing


def _is_progress(step: Step) -> bool:
    return step_keys.is_anchor(step.key) or not step_keys.is_note(step.key)
