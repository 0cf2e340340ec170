"""
A mesh node: the replicated tree of tasks, its peer protocols, and the code that runs them.

`import mesh` is cheap. Names that need trio are imported on first use.
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from mesh.api.embedded import Node, open_node
    from mesh.api.own_node import init, join
    from mesh.api.sdk.connection import connect
    from mesh.api.sdk.session import Session
    from mesh.api.sdk.work import Snooze

__all__ = ["Node", "Session", "Snooze", "connect", "init", "join", "open_node"]

_MODULES: Final = {
    "Node": "mesh.api.embedded",
    "Session": "mesh.api.sdk.session",
    "Snooze": "mesh.api.sdk.work",
    "connect": "mesh.api.sdk.connection",
    "init": "mesh.api.own_node",
    "join": "mesh.api.own_node",
    "open_node": "mesh.api.embedded",
}


def __getattr__(name: str) -> object:
    if name == "testing":
        return import_module("mesh.testing")
    if name not in _MODULES:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    return getattr(import_module(_MODULES[name]), name)
