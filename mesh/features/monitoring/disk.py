"""Disk usage of a node's home, by category, and its growth rate."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, TypedDict

import trio

from crdt.classes import define, field
from crdt.hlc import milliseconds, pack
from mesh.core.errors import StorageError
from mesh.node.node import Node
from mesh.storage import attempt_logs, blobs, index_file
from mesh.storage.sizes import sizes

#: How long table sizes are cached; measuring them reads the whole database.
CACHE_S: Final = 600.0
#: The size of a folder with more files than this is cached too, such as that of attached files.
MEASURED_FILES_MAX: Final = 256
#: Growth is averaged over a week, to include both working days and the weekend.
GROWTH_S: Final = 7 * 86_400.0
#: User-facing categories of the database tables; the other tables are small.
_TABLES: Final = {
    "log": "entries",
    "touch": "entries",
    "worknode": "entries",
    "snapshot": "state",
    "page": "state",
    "events": "events",
}


class DiskUsage(TypedDict):
    """
    The size of a node's home in bytes: in total, by category and per log entry.

    `a_day` is the estimated growth in bytes per day.
    """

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


@define
class _FolderSizes:
    """The cached sizes of a home's large folders."""

    by_name: dict[str, int] = field(factory=dict)
    measured_s: float = float("-inf")


async def disk(node: Node) -> DiskUsage:
    """
    Measure the disk usage of a node's home.

    `a_day`, the growth in bytes per day, is None until there is enough history to estimate it.
    """
    cache = node.services.get(_TableSizes)
    now_s = trio.current_time()
    if now_s - cache.measured_s > CACHE_S:
        cache.by_category = await trio.to_thread.run_sync(_database, node.home.database_path)
        cache.measured_s = now_s
    files = await _home_files(node)
    tables = cache.by_category
    # Free pages, the write-ahead log, and growth since the tables were measured.
    files["other"] = max(0, files.pop("database") - sum(tables.values()))
    entries = node.replica.table.last
    entry_bytes = tables.get("entries", 0) / entries if entries > 0 else 0.0
    return {
        "bytes": sum(files.values()) + sum(tables.values()),
        "free_bytes": shutil.disk_usage(node.home.path).free,
        "by": {**tables, **files},
        "entry_bytes": round(entry_bytes, 1) or None,
        "a_day": _daily_growth(node, entry_bytes),
    }


async def daily_home_growth(node: Node) -> float:
    """
    Estimate the bytes that the whole home gains in a day, without reading the database.

    The home is assumed to grow with its log. A younger log counts as a day old, so that one import
    is not taken for an hourly one.
    """
    files = await _home_files(node)
    count, days = _recent_entries(node)
    growing = files["database"] + files["index"] + files["files"]
    return growing * count / max(node.replica.table.last, 1) / max(days, 1)


async def _home_files(node: Node) -> dict[str, int]:
    cache = node.services.get(_FolderSizes)
    if trio.current_time() - cache.measured_s > CACHE_S:
        cache.by_name = {}
        cache.measured_s = trio.current_time()
    return await trio.to_thread.run_sync(_files, node.home.path, cache.by_name)


def _database(path: Path) -> dict[str, int]:
    by_category: dict[str, int] = {}
    try:
        for table, size in (sizes(path) or {}).items():
            if table in _TABLES:
                by_category[_TABLES[table]] = by_category.get(_TABLES[table], 0) + size
    except StorageError:
        # The total size of a damaged file is still known, and other checks report the damage.
        return {}
    return by_category


def _files(home: Path, cached: dict[str, int]) -> dict[str, int]:
    """Return the total size of the files in a home, by category. Large folders are *cached*."""
    by_category = {"database": 0, "logs": 0, "processes": 0, "files": 0, "old": 0, "index": 0}
    for entry in _entries(home):
        first = entry.name
        if (size := cached.get(first)) is None:
            found = list(_sizes(entry, is_linked_elsewhere=first == attempt_logs.FOLDER))
            size = sum(found)
            if len(found) > MEASURED_FILES_MAX:
                cached[first] = size
        if ".old-" in first:
            by_category["old"] += size
        elif first == blobs.FOLDER:
            by_category["files"] += size
        elif first.startswith(index_file.NAME):
            by_category["index"] += size
        elif first.startswith("node.log"):
            by_category["logs"] += size
        else:
            by_category["processes" if first == "processes" else "database"] += size
    return by_category


def _entries(folder: Path | os.DirEntry[str]) -> list[os.DirEntry[str]]:
    with suppress(OSError), os.scandir(folder) as entries:
        return list(entries)
    return []


def _sizes(entry: os.DirEntry[str], *, is_linked_elsewhere: bool) -> Iterator[int]:
    """Yield the size of each file at or below *entry*; 0 for a link that is counted elsewhere."""
    with suppress(OSError):
        if entry.is_dir(follow_symlinks=False):
            for child in _entries(entry):
                yield from _sizes(child, is_linked_elsewhere=is_linked_elsewhere)
        elif entry.is_file():
            status = entry.stat(follow_symlinks=False)
            yield 0 if is_linked_elsewhere and status.st_nlink > 1 else status.st_size


def _daily_growth(node: Node, entry_bytes: float) -> int | None:
    """
    Estimate the bytes added per day from the log entries of the last `GROWTH_S` seconds.

    Returns None if there is less than an hour of history.
    """
    count, days = _recent_entries(node)
    # Less than an hour of data is too little to extrapolate from.
    return round(count * entry_bytes / days) if days > 1 / 24 else None


def _recent_entries(node: Node) -> tuple[int, float]:
    """Return the number of entries of the last `GROWTH_S` seconds, and the days that they span."""
    table = node.replica.table
    now_ms = node.now().wall_ms
    since_ms = now_ms - 1_000 * GROWTH_S
    count = table.count_since(pack(max(int(since_ms), 0), 0))
    began_ms = max(since_ms, milliseconds(table.hlcs[1])) if table.last else now_ms
    return count, (now_ms - began_ms) / 86_400_000
