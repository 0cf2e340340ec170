"""The registry of operations. Every interface is built from it, so they all behave alike."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from mesh.operations.spec import Family, Operation
from mesh.operations.specs import (
    access,
    breakdowns,
    budgets,
    cluster,
    escalation,
    files,
    gates,
    health,
    imports,
    kinds,
    landing,
    membranes,
    memory,
    plans,
    processes,
    queries,
    questions,
    queue,
    redaction,
    review,
    shortcuts,
    tasks,
    tokens,
    triggers,
    voting,
    web,
    workers,
    worknodes,
)

__all__ = ["FAMILIES", "GROUPS", "OPERATIONS"]

FAMILIES: Final[tuple[Family, ...]] = (
    cluster.FAMILY,
    access.FAMILY,
    tasks.FAMILY,
    workers.FAMILY,
    web.FAMILY,
    queue.FAMILY,
    review.FAMILY,
    breakdowns.FAMILY,
    questions.FAMILY,
    budgets.FAMILY,
    files.FAMILY,
    landing.FAMILY,
    voting.FAMILY,
    memory.FAMILY,
    triggers.FAMILY,
    escalation.FAMILY,
    plans.FAMILY,
    gates.FAMILY,
    membranes.FAMILY,
    processes.FAMILY,
    health.FAMILY,
    worknodes.FAMILY,
    shortcuts.FAMILY,
    redaction.FAMILY,
    queries.FAMILY,
    kinds.FAMILY,
    imports.FAMILY,
    tokens.FAMILY,
)

OPERATIONS: Final[Mapping[str, Operation]] = {
    operation.name: operation for family in FAMILIES for operation in family.operations
}

#: Command groups (the first word of two-word commands), with their summaries.
GROUPS: Final[Mapping[str, str]] = {
    word: line for family in FAMILIES for word, line in family.groups
}
