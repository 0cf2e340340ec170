"""How much disk a home takes, by what, and how fast it grows."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Final, TypedDict

import trio

from crdt.classes import define, field
from crdt.hlc import milliseconds, pack
from mesh.core.errors import StorageError
from mesh.node.node import Node
from mesh.storage import blobs
from mesh.storage.sizes import sizes

#: What is in the database is measured anew after this time: it has to be read whole.
MEASURED_S: Final = 600.0
#: Growth is averaged over a week, to include both working days and the weekend.
GROWTH_S: Final = 7 * 86_400.0
#: Tables of the database by what they are to people; the rest is small.
_TABLES: Final = {
    "log": "entries",
    "touch": "entries",
    "worknode": "entries",
    "snapshot": "state",
    "page": "state",
    "events": "events",
}


class DiskUsage(TypedDict):
    """The size of a home in bytes: in total, by category, per entry and per day."""

    bytes: int
    free_bytes: int
    by: dict[str, int]
    entry_bytes: float | None
    a_day: int | None


@define
class _TableSizes:
    """The cached sizes of a node's database tables."""

    by_category: dict[str, int] = field(factory=dict)
    measured_s: float = float("-inf")


async def disk(node: Node) -> DiskUsage:
    """What the home takes now; `a_day` is None while nothing shows how it grows."""
    cache, now_s = node.services.get(_TableSizes), trio.current_time()
    if now_s - cache.measured_s > MEASURED_S:
        cache.by_category = await trio.to_thread.run_sync(_database, node.home.database_path)
        cache.measured_s = now_s
    files = await trio.to_thread.run_sync(_files, node.home.path)
    tables = cache.by_category
    # What is free within the file, the write-ahead log, and what has come since.
    files["other"] = max(0, files.pop("database") - sum(tables.values()))
    entries = node.replica.table.last
    an_entry = tables.get("entries", 0) / entries if entries > 0 else 0.0
    return {
        "bytes": sum(files.values()) + sum(tables.values()),
        "free_bytes": shutil.disk_usage(node.home.path).free,
        "by": {**tables, **files},
        "entry_bytes": round(an_entry, 1) or None,
        "a_day": _a_day(node, an_entry),
    }


def _database(path: Path) -> dict[str, int]:
    found: dict[str, int] = {}
    try:
        for table, size in (sizes(path) or {}).items():
            if table in _TABLES:
                found[_TABLES[table]] = found.get(_TABLES[table], 0) + size
    except StorageError:
        # Of a damaged file the whole size is known, and said by others.
        return {}
    return found


def _files(home: Path) -> dict[str, int]:
    """The sizes of all files, by what they are."""
    found = {"database": 0, "logs": 0, "processes": 0, "files": 0, "old": 0}
    for path in home.rglob("*"):
        try:
            size = path.lstat().st_size if path.is_file() else 0
        except OSError:
            continue
        first = path.relative_to(home).parts[0]
        if ".old-" in first:
            found["old"] += size
        elif first == blobs.FOLDER:
            found["files"] += size
        elif first.startswith("node.log"):
            found["logs"] += size
        else:
            found["processes" if first == "processes" else "database"] += size
    return found


def _a_day(node: Node, an_entry: float) -> int | None:
    """Bytes of a day's entries, by those of the last days, or since the first one."""
    table, now_ms = node.replica.table, node.now().wall_ms
    since_ms = now_ms - 1_000 * GROWTH_S
    count = table.count_since(pack(max(int(since_ms), 0), 0))
    began_ms = max(since_ms, milliseconds(table.hlcs[1])) if table.last else now_ms
    days = (now_ms - began_ms) / 86_400_000
    # An hour is the least that says anything of a day.
    return round(count * an_entry / days) if days > 1 / 24 else None
