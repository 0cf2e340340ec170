"""Finding Claude Flow's stores in a project or in a folder of projects."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from mesh.core.errors import NotFound, UsageError

#: Relative to a project's root. Originals come before copies of their rows.
_PATTERNS: Final = (
    ".hive-mind/*.db",
    ".hive-mind/memory.json",
    "data/hive-mind.db",
    ".swarm/*.db",
    "memory/claude-flow-data.json",
    "memory/memory-store.json",
    "claude-flow.db",
    ".claude-flow/tasks/queue.json",
    ".claude-flow/tasks/store.json",
    ".claude-flow/tasks/*.json",
    ".claude-flow/agents/store.json",
    ".claude-flow/agents/*.json",
    ".claude-flow/agents.json",
    ".claude-flow/claims/claims.json",
    ".claude-flow/hive-mind/state.json",
    ".claude-flow/memory/*.db",
    ".claude-flow/memory/store.json",
    ".claude-flow/sessions/*.json",
)
_FOLDERS: Final = frozenset({".hive-mind", ".swarm", ".claude-flow"})
_NOT_SEARCHED: Final = frozenset({"node_modules", "site-packages", "__pycache__", "venv"})
#: Levels of folders that are searched for projects. A guess.
DEPTH_MAX: Final = 5


def stores(path: Path) -> list[Path]:
    """
    Find the data files of the agent orchestrator Claude Flow, to import them.

    Return the file at *path*, or those of the projects in and below it.

    Raises:
        NotFound: The path does not exist.
        UsageError: It contains no Claude Flow data.
    """
    if not path.exists():
        raise NotFound(
            f"{path} does not exist", hint="pass the path of a Claude Flow project or data file"
        )
    if not path.is_dir():
        if path.name.endswith(("-wal", "-shm")):
            raise UsageError(
                f"{path} is an auxiliary file of a SQLite database",
                hint=f"name the database itself: {str(path)[:-4]}",
            )
        return [path]
    path = path.absolute()
    if path.name in _FOLDERS:
        path = path.parent
    files = dict.fromkeys(file for folder in _folders(path) for file in _of_project(folder))
    if not files:
        # A folder of copied stores.
        files = dict.fromkeys(sorted([*path.glob("*.db"), *path.glob("*.json")]))
    if not files:
        raise UsageError(
            f"no Claude Flow data was found in {path}",
            hint="name a project, a folder of projects, or a file such as .hive-mind/hive.db",
        )
    return list(files)


def _folders(top: Path) -> Iterator[Path]:
    depth = len(top.parts)
    for name, subfolders, _ in os.walk(top):
        yield Path(name)
        is_deep = len(Path(name).parts) - depth >= DEPTH_MAX
        subfolders[:] = [
            subfolder
            for subfolder in sorted(subfolders)
            if not is_deep and not subfolder.startswith(".") and subfolder not in _NOT_SEARCHED
        ]


def _of_project(root: Path) -> Iterator[Path]:
    for pattern in _PATTERNS:
        yield from (file for file in sorted(root.glob(pattern)) if file.is_file())


def project_of(file: Path) -> Path:
    """Return the project directory that owns a Claude Flow data file, or else the file's folder."""
    for pattern in _PATTERNS:
        if file.match(pattern):
            return file.parents[pattern.count("/")]
    return file.parent


def names(files: list[Path]) -> dict[Path, str]:
    """
    Name Claude Flow data files independently of where their project is located.

    A name such as `project/.hive-mind/hive.db` stays the same when the project moves. Projects with
    the same name are distinguished by their parent folders.
    """
    roots = dict.fromkeys(project_of(file.absolute()) for file in files)
    project_names: dict[Path, str] = {}
    for root in roots:
        length = 1
        while length < len(root.parts) and any(
            other != root and other.parts[-length:] == root.parts[-length:] for other in roots
        ):
            length += 1
        project_names[root] = "/".join(root.parts[-length:])
    return {
        file: f"{project_names[project_of(file.absolute())]}/"
        f"{file.absolute().relative_to(project_of(file.absolute())).as_posix()}"
        for file in files
    }
