"""
A node's persistent data: the home folder, its key and lock, and the SQLite database.

`home` lays out the folder and ensures that only one process runs a node in it. `sqlite` commits
each engine batch as one durable transaction, and `memory` has the same contract for tests and the
simulator. Old entries are packed into `bundles`; `wal` detects lost commits and `salvage` reads a
damaged database. Attachments (`blobs`), attempt logs and the workers' spool are plain files.

Exported names are imported lazily, so that a command can use `Home` without loading the stores and
the entry format.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from mesh.storage.errors import (
        HomeExists,
        HomeInUse,
        HomeMissing,
        HomeRefused,
        KeyFileRefused,
    )
    from mesh.storage.home import Home, HomeLock, default_home
    from mesh.storage.keyfile import create_key, disable_core_dumps, read_key
    from mesh.storage.memory import MemoryStore
    from mesh.storage.sqlite import SqliteStore

__all__ = [
    "Home",
    "HomeExists",
    "HomeInUse",
    "HomeLock",
    "HomeMissing",
    "HomeRefused",
    "KeyFileRefused",
    "MemoryStore",
    "SqliteStore",
    "create_key",
    "default_home",
    "disable_core_dumps",
    "read_key",
]

_MODULES: Final = {
    "errors": ("HomeExists", "HomeInUse", "HomeMissing", "HomeRefused", "KeyFileRefused"),
    "home": ("Home", "HomeLock", "default_home"),
    "keyfile": ("create_key", "disable_core_dumps", "read_key"),
    "memory": ("MemoryStore",),
    "sqlite": ("SqliteStore",),
}
_MODULE_OF: Final = {name: module for module, names in _MODULES.items() for name in names}


def __getattr__(name: str) -> object:
    if name not in _MODULE_OF:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(f"{__name__}.{_MODULE_OF[name]}"), name)
