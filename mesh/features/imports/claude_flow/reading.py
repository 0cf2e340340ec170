"""Which row is what, by its table, its columns and its namespace; and all stores of a path."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from crdt.classes import define, field
from mesh.core.errors import UsageError
from mesh.features.imports.claude_flow import places
from mesh.features.imports.claude_flow.mapping import Mapping, first
from mesh.features.imports.claude_flow.stores import COPY, REST, Row, is_plain, rows
from mesh.features.imports.claude_flow.values import fields_of, text
from mesh.features.imports.items import Item

#: Rows of memory that are a log of what happened; all `hooks:…` are besides.
_HISTORY: Final = frozenset(
    {"command-history", "command-results", "file-history", "performance-metrics", "sessions"}
)
_LOGS: Final = frozenset({"session_logs", "messages", "communications", "events"})
_MEMORY: Final = frozenset({"memory_entries", "collective_memory", "knowledge_base", "memory"})
_ROWS_TOLD: Final = 5_000


@define
class Found:
    """What there is at a path. `skipped` says of each store that cannot be read why."""

    items: list[Item]
    counts: dict[str, Any]
    skipped: list[str] = field(factory=list)
    files: list[str] = field(factory=list)


def read_all(path: Path, told: Callable[[int], None] = lambda _: None) -> Found:
    """
    Read every store at *path*; *told* hears how many rows there were so far.

    Raises:
        UsageError: Nothing there can be read.
    """
    files = places.stores(path)
    names, mapping, skipped, done = places.names(files), Mapping(), [], []
    number = 0
    for file in files:
        taken = []
        try:
            for row in rows(file, names[file]):
                taken.append(row)
                number += 1
                if number % _ROWS_TOLD == 0:
                    told(number)
        except (UsageError, OSError) as error:
            skipped.append(f"{file}: {error}")
            continue
        # All of a file or nothing: of a damaged one the first rows alone would mislead.
        for row in taken:
            take(mapping, row)
        done.append(names[file])
    if skipped and not done:
        raise UsageError("; ".join(skipped), hint="nothing was imported")
    mapping.finish()
    return Found(list(mapping.items.values()), mapping.summary(), skipped, done)


def take(mapping: Mapping, row: Row) -> None:
    """Put one row where it belongs."""
    said, table = row.columns, row.table
    if table == "swarms":
        mapping.swarm(row, said)
    elif table == "agents":
        mapping.agent(row, said)
    elif table in {"tasks", "tasks_archive", "claims"}:
        mapping.task(row, said)
    elif table in {"consensus_decisions", "consensus"}:
        mapping.decision(row, said)
    elif table in _LOGS:
        mapping.comment(row, said)
    elif table in _MEMORY:
        _remembered(mapping, row)
    elif table == "memories":
        _hive_memory(mapping, row)
    else:
        mapping.raw(row, is_counted=table != COPY and not (table == REST and is_plain(said)))


def _remembered(mapping: Mapping, row: Row) -> None:
    """A row of a memory: its namespace says what it is, whatever table it stands in."""
    said = row.columns
    space, body = text(said.get("namespace")), first(said, "content", "value")
    found = fields_of(body)
    ident = text(first(found, "id", "taskId"))
    if said.get("status") == "deleted" or (space == "system" and said.get("key") == "active_swarm"):
        mapping.raw(row)
    elif space == "swarms" and ident:
        mapping.swarm(row, found)
    elif space == "agents" and ident:
        mapping.agent(row, found)
    elif space in {"tasks", "hooks:pre-task"} and ident:
        mapping.task(row, found)
    elif space == "hooks:post-task" and ident:
        if not mapping.amend(row, ident, "", found):
            mapping.task(row, found)
    elif space.startswith("hooks:") or space in _HISTORY:
        mapping.comment(row, said)
    elif text(said.get("key")).startswith("decision-") and found:
        mapping.decision(row, found)
    else:
        mapping.note(row, said, body, swarm=text(said.get("swarm_id")))


def _hive_memory(mapping: Mapping, row: Row) -> None:
    """A row of `.hive-mind/memory.db`: its key says what it is, its namespace is the swarm."""
    said, swarm = row.columns, text(row.columns.get("namespace"))
    head, _, ident = text(said.get("key")).partition("-")
    found = {"swarm_id": swarm, **fields_of(said.get("value"))}
    if head == "agent" and "id" in found:
        mapping.agent(row, found)
    elif head == "task" and "id" in found:
        mapping.task(row, found)
    elif head == "decision" and "id" in found:
        mapping.decision(row, found)
    elif head not in {"assignment", "result"} or not mapping.amend(row, ident, swarm, found):
        mapping.note(row, said, said.get("value"), swarm=swarm)
