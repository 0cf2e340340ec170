"""How `--stage` and `--status` select stages, and the columns of `mesh backlog`."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Final

from capability.ids import WorknodeId
from mesh.core.errors import UsageError
from mesh.operations.context import Context
from mesh.worknode.lifecycle.obstacles import column_of
from mesh.worknode.lifecycle.stage import OPEN_STAGES, STAGE_WORDS, Stage
from mesh.worknode.syntax.fuzzy_match import as_choice

#: The columns of `mesh backlog` that are no stage. They select by the task's obstacle.
_COLUMNS: Final = frozenset({"later", "stuck"})
_WORDS: Final[Mapping[str, frozenset[Stage]]] = {
    **STAGE_WORDS,
    **dict.fromkeys(_COLUMNS, OPEN_STAGES),
}
#: The words that `--status` takes for stages too, since no status of a task means them.
_NOT_STATUSES: Final = frozenset(
    {"ready", "running", "review", "landing", "needs_answer", "delivered", "later"}
)


def is_stage_word(status: str) -> bool:
    """Return whether a value of `--status` names a stage."""
    return as_choice(status) in _NOT_STATUSES


def stages_named(words: Iterable[str]) -> set[Stage]:
    """Return the stages in which a task that matches one of *words* can be. Raises UsageError."""
    stages: set[Stage] = set()
    for word in words:
        if as_choice(word) not in _WORDS:
            hint = f"use {', '.join(['open', *Stage])}"
            raise UsageError(f"{word!r:.60} is not a task stage", hint=hint)
        stages |= _WORDS[as_choice(word)]
    return stages


def stage_filter(context: Context, words: Iterable[str]) -> Callable[[WorknodeId], bool]:
    """Return a test of whether a task matches one of *words*. Raises UsageError."""
    node = context.node
    words = list(words)
    columns = _COLUMNS.intersection(map(as_choice, words))
    stages = stages_named(word for word in words if as_choice(word) not in columns)

    def matches(item: WorknodeId) -> bool:
        now_ms = node.now().wall_ms
        stage = node.tasks.stage(item, now_ms)
        if stage in stages or not columns or stage not in OPEN_STAGES:
            return stage in stages
        return column_of(node.tasks.waits.obstacle(item, now_ms)) in columns

    return matches
