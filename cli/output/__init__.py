"""
Text rendering of results: a module for each feature, a function for each operation.

Handlers return data, which `--json` prints as it is. People need text, which the function with the
operation's name makes from that data. For most commands, this is the only hand-written part.
`render` has the tables, truncation and durations that the modules share. A function takes its
handler's result type, imported only for annotations; `full_views` has the types of full answers.

- Items: `tree` prints items and kinds, `files` attachments, `memory` shared memory and messages,
  and `imports` the report of an import.
- Work: `tasks` prints claims, reviews and goals, `steps` steps and confirmations, `landing` a
  task's change, `workers` the list of workers, and `processes` spawned processes.
- Rules: `policy` prints gates, plans and budgets, `automation` triggers, escalations and questions,
  and `events` membranes.
- Reports: `query` prints reports, saved views and SQL, with `reporting` for waits and merge queues
  and `batches` for batches.
- The mesh: `cluster` prints operations on members, `access` roles, grants and tokens, `voting`
  voters and consistency levels, and `pruning` what a pruning removes.
- Health: `status` fits `mesh status` on one screen, and `monitoring` prints metrics and health
  checks. `diagnostics` gives each problem of a node a cause and a remedy, and `reach` explains why
  machines cannot connect.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any

from mesh.operations.spec import Operation
from mesh.operations.specs import FAMILIES


def renderer_of(operation: Operation) -> Callable[[Any], str]:
    """Return the function that renders the result of *operation*, or each item of its stream."""
    (feature,) = (family.feature for family in FAMILIES if operation in family.operations)
    module = import_module(f"cli.output.{feature}")
    # A trailing underscore avoids builtins and keywords, as in `list_`.
    found = getattr(module, operation.name, None) or getattr(module, f"{operation.name}_")
    assert callable(found)
    return found  # type: ignore[no-any-return] # the tests call every renderer
