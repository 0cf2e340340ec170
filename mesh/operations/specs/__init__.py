"""
The registry of operations. Every interface is built from it, so they all behave alike.

Every command loads the registry at start-up, and must not load trio or the replica with it. So the
specs are kept apart from their handlers, and name them by string. Look here for a command's
options, defaults and help, and for the module of its handler. `OPERATIONS` has every spec by name.

Items and tasks:

- `tree`: editing, listing, searching, exporting and watching items; kinds and redaction.
- `tasks`: claiming, finishing, reviewing, assigning and pausing tasks; dependencies and goals.
- `policy`: gates, plans, budgets, rates and usage.
- `voting`: voters and consistency levels.
- `automation`: triggers, escalations, questions, and a task's brief.
- `memory`: `mesh prime`, decisions, errors, notes, messages, hooks, custom events and MCP.
- `events`: membranes.
- `files`: attached files and the logs of attempts.
- `imports`: imports from lists and other trackers.
- `query`: reports, saved views, SQL and the views of the web UI.

What workers and landers call, mostly without a command of its own:

- `workers`: the claims and runs of `mesh work`.
- `programs`: the SDK's loops, inputs and results.
- `steps`: the steps and confirmations of Python runs.
- `details`: the argument with which the SDK sends a typed value's details. It has no family.
- `landing`: a task's commits and the merge queue. Its family includes the next two modules.
- `landing_policy`: who may land, and whether a delivery may be pushed.
- `pull_requests`: the calls of `--pull-request` and `--issues`.

Running a mesh:

- `cluster`: status, peers, invitations, leaving, backups, upgrades and pruning.
- `access`: roles, grants, pairing, revocation, recovery, audit and HTTP tokens.
- `monitoring`: metrics and health checks.
- `processes`: supervised processes and their logs.
"""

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
