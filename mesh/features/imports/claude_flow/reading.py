"""Reading Claude Flow's data files, and classifying rows by table, columns and namespace."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from crdt.classes import define, field
from mesh.core.errors import UsageError
from mesh.features.imports.claude_flow import places
from mesh.features.imports.claude_flow.mapping import Mapping, first_value
from mesh.features.imports.claude_flow.stores import COPY, REST, Row, is_only_metadata, rows
from mesh.features.imports.claude_flow.values import fields_of, text
from mesh.features.imports.items import Item

#: Memory namespaces that are activity logs, in addition to all `hooks:…`.
_HISTORY: Final = frozenset(
    {"command-history", "command-results", "file-history", "performance-metrics", "sessions"}
)
_LOGS: Final = frozenset({"session_logs", "messages", "communications", "events"})
_MEMORY: Final = frozenset({"memory_entries", "collective_memory", "knowledge_base", "memory"})
_ROWS_PER_UPDATE: Final = 5_000


@define
class StoreContents:
    """
    The items read from the data files of Claude Flow, an agent orchestrator.

    `skipped` explains each unreadable file.
    """

    items: list[Item]
    counts: dict[str, Any]
    skipped: list[str] = field(factory=list)
    files: list[str] = field(factory=list)


def read_all(path: Path, progress: Callable[[int], None] = lambda _: None) -> StoreContents:
    """
    Read every data file of the agent orchestrator Claude Flow at *path*, to import it.

    The number of records read so far is reported to *progress*.

    Raises:
        UsageError: None of the files can be read.
    """
    files = places.stores(path)
    names = places.names(files)
    mapping = Mapping()
    skipped = []
    read = []
    number = 0
    for file in files:
        file_rows = []
        try:
            for row in rows(file, names[file]):
                file_rows.append(row)
                number += 1
                if number % _ROWS_PER_UPDATE == 0:
                    progress(number)
        except (UsageError, OSError) as error:
            skipped.append(f"{file}: {error}")
            continue
        # All or nothing: the first rows of a damaged file would be misleading.
        for row in file_rows:
            _add_row(mapping, row)
        read.append(names[file])
    if skipped and not read:
        raise UsageError(
            f"cannot read any Claude Flow data file: {'; '.join(skipped)}",
            hint="nothing was imported",
        )
    mapping.finish()
    return StoreContents(list(mapping.items.values()), mapping.summary(), skipped, read)


def _add_row(mapping: Mapping, row: Row) -> None:
    """Convert an imported row with the method of *mapping* that handles its table."""
    columns = row.columns
    table = row.table
    if table == "swarms":
        mapping.swarm(row, columns)
    elif table == "agents":
        mapping.agent(row, columns)
    elif table in {"tasks", "tasks_archive", "claims"}:
        mapping.task(row, columns)
    elif table in {"consensus_decisions", "consensus"}:
        mapping.decision(row, columns)
    elif table in _LOGS:
        mapping.comment(row, columns)
    elif table in _MEMORY:
        _memory_row(mapping, row)
    elif table == "memories":
        _hive_memory(mapping, row)
    else:
        mapping.raw(
            row, is_counted=table != COPY and not (table == REST and is_only_metadata(columns))
        )


def _memory_row(mapping: Mapping, row: Row) -> None:
    """Convert a row of a Claude Flow key-value memory table, choosing its type by namespace."""
    columns = row.columns
    namespace = text(columns.get("namespace"))
    body = first_value(columns, "content", "value")
    record = fields_of(body)
    ident = text(first_value(record, "id", "taskId"))
    if columns.get("status") == "deleted" or (
        namespace == "system" and columns.get("key") == "active_swarm"
    ):
        mapping.raw(row)
    elif namespace == "swarms" and ident:
        mapping.swarm(row, record)
    elif namespace == "agents" and ident:
        mapping.agent(row, record)
    elif namespace in {"tasks", "hooks:pre-task"} and ident:
        mapping.task(row, record)
    elif namespace == "hooks:post-task" and ident:
        if not mapping.amend(row, ident, "", record):
            mapping.task(row, record)
    elif namespace.startswith("hooks:") or namespace in _HISTORY:
        mapping.comment(row, columns)
    elif text(columns.get("key")).startswith("decision-") and record:
        mapping.decision(row, record)
    else:
        mapping.note(row, columns, body, swarm=text(columns.get("swarm_id")))


def _hive_memory(mapping: Mapping, row: Row) -> None:
    """
    Convert a row of Claude Flow's `.hive-mind/memory.db`, choosing its type by key prefix.

    In this file, the `namespace` column is the id of the swarm.
    """
    columns = row.columns
    swarm = text(row.columns.get("namespace"))
    head, _, ident = text(columns.get("key")).partition("-")
    record = {"swarm_id": swarm, **fields_of(columns.get("value"))}
    if head == "agent" and "id" in record:
        mapping.agent(row, record)
    elif head == "task" and "id" in record:
        mapping.task(row, record)
    elif head == "decision" and "id" in record:
        mapping.decision(row, record)
    elif head not in {"assignment", "result"} or not mapping.amend(row, ident, swarm, record):
        mapping.note(row, columns, columns.get("value"), swarm=swarm)
