"""
The only top-level name that an installation claims: the entry point and package finder.

Other projects also have packages called `cli` or `simulations`, so ours are installed in a folder
that is not on the import path. The `mesh` command puts that folder first on its own path. For other
programs it is searched last, after every other source of a name.

Every Python process in the environment loads this module at start-up (`worknode_mesh.pth`, or
`.start` from Python 3.15 on), so it must not import anything expensive.
"""

from __future__ import annotations

import os
import sys

TYPE_CHECKING = False
if TYPE_CHECKING:
    from importlib.machinery import ModuleSpec
    from typing import NoReturn

    from mesh.api.embedded import Node, open_node
    from mesh.api.own_node import init, join
    from mesh.api.sdk.blocking import Blocking
    from mesh.api.sdk.connection import connect
    from mesh.api.sdk.documents import Event, Worknode
    from mesh.api.sdk.errors import Fail, Snooze, Stopped, TaskFailed
    from mesh.api.sdk.mapping import Outcome
    from mesh.api.sdk.session import Session
    from mesh.api.sdk.step_returns import JsonValue
    from mesh.api.sdk.work import BlockingTask, Task
    from mesh.core.errors import (
        BackPressure,
        Conflict,
        Denied,
        MeshError,
        NotFound,
        Precondition,
        Pruned,
        Unavailable,
        Unknown,
        UsageError,
    )
    from mesh.testing import Cluster

__all__ = [
    "FOLDER",
    "BackPressure",
    "Blocking",
    "BlockingTask",
    "Cluster",
    "Conflict",
    "Denied",
    "Event",
    "Fail",
    "JsonValue",
    "MeshError",
    "Node",
    "NotFound",
    "Outcome",
    "Precondition",
    "Pruned",
    "Session",
    "Snooze",
    "Stopped",
    "Task",
    "TaskFailed",
    "Unavailable",
    "Unknown",
    "UsageError",
    "Worknode",
    "connect",
    "init",
    "join",
    "main",
    "offer",
    "open_node",
]

_SDK = {
    "BackPressure": "core.errors",
    "Blocking": "api.sdk.blocking",
    "BlockingTask": "api.sdk.work",
    "Cluster": "testing",
    "Conflict": "core.errors",
    "Denied": "core.errors",
    "Event": "api.sdk.documents",
    "Fail": "api.sdk.errors",
    "MeshError": "core.errors",
    "Node": "api.embedded",
    "NotFound": "core.errors",
    "JsonValue": "api.sdk.step_returns",
    "Outcome": "api.sdk.mapping",
    "Precondition": "core.errors",
    "Pruned": "core.errors",
    "Session": "api.sdk.session",
    "Snooze": "api.sdk.errors",
    "Stopped": "api.sdk.errors",
    "Task": "api.sdk.work",
    "TaskFailed": "api.sdk.errors",
    "Unavailable": "core.errors",
    "Unknown": "core.errors",
    "UsageError": "core.errors",
    "Worknode": "api.sdk.documents",
    "connect": "api.sdk.connection",
    "init": "api.own_node",
    "join": "api.own_node",
    "open_node": "api.embedded",
}

_HERE = os.path.dirname(os.path.abspath(__file__))  # noqa: PTH100, PTH120 - see above
_INSTALLED = os.path.join(_HERE, "_worknode_mesh")  # noqa: PTH118 - see above
#: The folder of the packages; in a source checkout, this file's folder.
FOLDER = _INSTALLED if os.path.isdir(_INSTALLED) else _HERE  # noqa: PTH112 - see above


class _LastFinder:
    """Finds modules in `FOLDER` after all other finders have failed."""

    @staticmethod
    def find_spec(name: str, path: object = None, target: object = None) -> ModuleSpec | None:  # noqa: ARG004
        if path is not None:
            return None
        from importlib.machinery import PathFinder  # noqa: PLC0415 - see above

        return PathFinder.find_spec(name, [FOLDER])


def offer() -> None:
    """Make `mesh` and our other packages importable, unless another project has the name."""
    sys.meta_path.append(_LastFinder)
    # For type checkers, which normalize this path. Python ignores it: the folder does not exist.
    sys.path.append(f"{FOLDER}/types/..")


def __getattr__(name: str) -> object:
    """Load the SDK on first use, even where `import mesh` finds the user's own `mesh`."""
    if name not in _SDK:
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
    from importlib import import_module  # noqa: PLC0415 - see above

    _extend_mesh()
    return getattr(import_module(f"mesh.{_SDK[name]}"), name)


def _extend_mesh() -> None:
    """Make our subpackages importable from whichever module has the name `mesh`."""
    from importlib import import_module, util  # noqa: PLC0415 - see above
    from importlib.machinery import PathFinder  # noqa: PLC0415 - see above
    from pkgutil import iter_modules  # noqa: PLC0415 - see above

    ours = os.path.join(FOLDER, "mesh")  # noqa: PTH118 - see above
    script = getattr(sys.modules["__main__"], "__file__", None)
    spec = sys.modules["mesh"].__spec__ if "mesh" in sys.modules else util.find_spec("mesh")
    if "mesh" not in sys.modules and (spec is None or (script and spec.origin == script)):
        # Importing a script that is itself called mesh.py would run it a second time.
        spec = PathFinder.find_spec("mesh", [FOLDER])
        assert spec is not None and spec.loader is not None
        sys.modules["mesh"] = util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules["mesh"])
    package = import_module("mesh")
    path = list(getattr(package, "__path__", ()))
    if ours in map(os.path.abspath, path):
        return
    taken = {module.name for module in iter_modules(path)} | vars(package).keys()
    # Nothing else of ours imports `mesh.testing`.
    clashes = sorted(taken & ({module.name for module in iter_modules([ours])} - {"testing"}))
    if clashes:
        raise ImportError(
            f"{package!r} defines mesh.{clashes[0]}, which worknode-mesh also needs; "
            "rename it, or use the `mesh` command or the HTTP API"
        )
    package.__path__ = [*path, ours]


def main() -> NoReturn:
    """Run the `mesh` command, whatever else is installed or on PYTHONPATH."""
    sys.path.insert(0, FOLDER)
    from cli.start import main as command  # noqa: PLC0415 - after the above

    command()
