"""
Makes a Python import from a worktree what an editable install would import from the checkout.

`mesh.worker.own_code` puts this folder on PYTHONPATH, so this runs as any Python of a check starts,
after its `.pth` files. That may be any version from 3.7 on, without mesh. The checkout may be
hidden by a sandbox, so nothing here relies on its files.
"""

# Importing pathlib or typing would slow every start.
# ruff: noqa: INP001, PLC0415, PTH110, PTH112, PTH118, PTH119, PTH120, PTH123, PTH208
from __future__ import annotations

import os
import sys
from importlib.machinery import PathFinder

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.machinery import ModuleSpec
    from types import ModuleType

#: The folder of the worktree, and on further lines those of the clone's other checkouts.
_OWN, *_OTHERS = os.environ.get("MESH_CHECKOUTS", "").split("\n")
#: What lies below these is a dependency or a hook, even inside a checkout.
_INSTALLED = {"site-packages", "dist-packages", "__pypackages__", "node_modules", ".git"}
_HERE = os.path.dirname(__file__)
_PREFIXES = {os.path.realpath(prefix) for prefix in (sys.prefix, sys.base_prefix)}


def _twin(path: str) -> str | None:
    """Return the worktree's path for *path*; None unless that is another checkout's own file."""
    path = os.path.realpath(path)
    around = [top for top in (_OWN, *_OTHERS, *_PREFIXES) if f"{path}/".startswith(f"{top}/")]
    top = max(around, key=len, default=None)
    if top is None or top not in _OTHERS:
        return None
    parts = path[len(top) :].split("/")[1:]
    if _INSTALLED.intersection(parts):
        return None
    # A task's worktree may be gone, after its set-up has pointed a shared environment at it.
    gone = 2 if parts[:1] == [".worktrees"] else int(top.endswith("-mesh-worktrees"))
    return os.path.join(_OWN, *parts[gone:])


class _Redirector:
    """Asks the other finders, and replaces what they find in a checkout."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        # Those ahead of this one have been asked, and may in turn be asking this one.
        for finder in sys.meta_path[sys.meta_path.index(self) + 1 :]:
            spec = finder.find_spec(name, path, target) if hasattr(finder, "find_spec") else None
            if spec is not None:
                return _redirected(spec)
        return None


def _redirected(spec: ModuleSpec) -> ModuleSpec:
    twin = _twin(spec.origin) if spec.origin and spec.has_location else None
    if twin is None:
        return spec
    from importlib.util import spec_from_file_location

    found = spec_from_file_location(spec.name, twin) if os.path.exists(twin) else None
    if found is not None:
        return found
    raise ModuleNotFoundError(
        f"No module named {spec.name!r} in this commit; mesh does not import {spec.origin} from "
        "your checkout. Commit it, or have the set-up command build it",
        name=spec.name,
    )


def _named_paths() -> list[str]:
    """Return the folders that `.pth` files name. Python leaves out those that it cannot see."""
    found = []
    for site in sys.path:
        if os.path.basename(site) in _INSTALLED and os.path.isdir(site):
            for name in sorted(name for name in os.listdir(site) if name.endswith(".pth")):
                try:
                    with open(os.path.join(site, name), "rb") as file:
                        lines = os.fsdecode(file.read()).splitlines()
                except OSError:
                    continue
                paths = (s for s in lines if s and not s.startswith(("#", "import ", "import\t")))
                found += [os.path.join(site, path.rstrip()) for path in paths]
    return found


def _redirect() -> None:
    moved = [_twin(entry) or entry for entry in sys.path]
    # The old entries come last, for what only an installer has put there, such as metadata.
    sys.path[:] = dict.fromkeys([*moved, *filter(None, map(_twin, _named_paths())), *sys.path])
    for name, module in list(sys.modules.items()):
        # These finders of setuptools give up if they cannot see their folders.
        if name.startswith("__editable__"):
            mapping = getattr(module, "MAPPING", {})
            mapping.update({key: _twin(path) or path for key, path in mapping.items()})
            for paths in getattr(module, "NAMESPACES", {}).values():
                paths[:] = [_twin(path) or path for path in paths]
    sys.meta_path.insert(0, _Redirector())
    # This Python needs no watching, so it uses the bytecode that it would use otherwise.
    if os.path.basename(os.environ.get("PYTHONPYCACHEPREFIX", "")).startswith("mesh-bytecode-"):
        sys.pycache_prefix = os.environ.get("MESH_PYCACHEPREFIX") or None
        sys.dont_write_bytecode |= bool(os.environ.get("MESH_DONTWRITEBYTECODE"))


def _run_shadowed() -> None:
    """Run the `sitecustomize` that this one hides, such as Debian's or Homebrew's."""
    spec = PathFinder.find_spec(__name__, [entry for entry in sys.path if entry != _HERE])
    if spec is not None and spec.loader is not None:
        from importlib.util import module_from_spec

        sys.modules[__name__] = module = module_from_spec(spec)
        spec.loader.exec_module(module)


if __name__ == "sitecustomize":
    try:
        _run_shadowed()
    finally:
        if _OTHERS:
            _redirect()
