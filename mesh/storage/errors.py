"""
Errors in opening a home. Each names the path and the remedy.

The module is cheap to import, because every command may need it at start-up.
"""

from __future__ import annotations

from mesh.core.errors import Conflict, NotFound, Precondition, StorageError


class HomeMissing(NotFound):
    """The home has not been initialized: it has no node key."""

    code = "no_home"


class HomeExists(Conflict):
    """The home already has a node's key, which is never overwritten."""

    code = "home_exists"


class HomeInUse(Conflict):
    """Another process is using this home. Running one node twice would fork its log."""

    code = "home_in_use"


class HomeRefused(Precondition):
    """The home is inaccessible, or other users could read or change it."""

    code = "home_refused"


class HomeLocked(HomeRefused):
    """The home is encrypted and has not been unlocked."""

    code = "home_locked"


class KeyFileRefused(Precondition):
    """The key file is not private to its owner, or is not a key file."""

    code = "key_refused"


class DatabaseRefused(StorageError):
    """This program or disk cannot use the database, although it may be intact."""
