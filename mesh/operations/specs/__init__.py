"""The registry of operations. Every interface is built from it, so they all behave alike."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from mesh.operations.spec import Family, Operation
from mesh.operations.specs import (
    access,
    automation,
    cluster,
    events,
    files,
    imports,
    landing,
    memory,
    monitoring,
    policy,
    processes,
    programs,
    query,
    steps,
    tasks,
    tree,
    voting,
    workers,
)

__all__ = ["FAMILIES", "GROUPS", "OPERATIONS"]

FAMILIES: Final[tuple[Family, ...]] = (
    cluster.FAMILY,
    access.ACCESS,
    tasks.TASKS,
    workers.FAMILY,
    programs.FAMILY,
    steps.FAMILY,
    query.WEB,
    tasks.QUEUE,
    tasks.REVIEW,
    tasks.BREAKDOWNS,
    automation.QUESTIONS,
    policy.BUDGETS,
    files.FAMILY,
    landing.FAMILY,
    voting.FAMILY,
    memory.FAMILY,
    automation.TRIGGERS,
    automation.ESCALATION,
    policy.PLANS,
    policy.GATES,
    events.FAMILY,
    processes.FAMILY,
    monitoring.FAMILY,
    tree.WORKNODES,
    tasks.SHORTCUTS,
    tree.REDACTION,
    query.QUERIES,
    tree.KINDS,
    imports.FAMILY,
    access.TOKENS,
)

OPERATIONS: Final[Mapping[str, Operation]] = {
    operation.name: operation for family in FAMILIES for operation in family.operations
}

#: Command groups (the first word of two-word commands), with their summaries.
GROUPS: Final[Mapping[str, str]] = {
    word: line for family in FAMILIES for word, line in family.groups
}
