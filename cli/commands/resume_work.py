"""`mesh continue`: the briefing of `prime`, with a summary and the files that were worked on."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from cli.client.invoke import execute
from cli.output.render import one_line
from mesh.core.errors import MeshError
from mesh.features.coding_agents.briefing import text_of
from mesh.worker.git.clones.process import Git

if TYPE_CHECKING:
    from cli.app import App
    from mesh.features.coding_agents.prime import Briefing
    from mesh.operations.spec import Operation

FILES_MAX: Final = 20
_HEADINGS: Final = {"open": "Uncommitted files", "today": "Files in today's commits"}


def run(app: App, operation: Operation, args: dict[str, Any]) -> int:
    """
    Run `mesh continue`: print the caller's task overview and the files recently changed here.

    The overview has the caller's claimed tasks and the ready ones, as in `mesh prime`. The files
    come from git.
    """

    def present(briefing: Briefing) -> tuple[dict[str, Any], str]:
        files = _files()
        summary = _summary(briefing)
        lines = [
            f"{_HEADINGS[key]}: {', '.join(map(one_line, paths))}"
            for key, paths in files.items()
            if paths
        ]
        text = "\n".join([summary, *lines, text_of(briefing)])
        return {**briefing, "summary": summary, "files": files}, text

    return execute(app, operation, args, present)


def _files() -> dict[str, list[str]]:
    """Return the files with uncommitted changes and those in today's commits; none outside git."""
    files: dict[str, list[str]] = {"open": [], "today": []}
    with suppress(MeshError):
        git = Git(Path.cwd(), {"GIT_OPTIONAL_LOCKS": "0"})
        files["open"] = [row[3:] for row in git.paths("status", "--porcelain", "--no-renames")]
        today = git.paths("log", "--since=midnight", "--format=", "--name-only")
        files["today"] = list(dict.fromkeys(path.strip("\n") for path in today))
    return {key: paths[:FILES_MAX] for key, paths in files.items()}


def _summary(briefing: Briefing) -> str:
    sections = (
        ("Resuming", briefing["claims"]),
        ("Last finished:", briefing["ended"]),
        ("Next:", briefing["ready"]),
    )
    parts = [f"{label} {tasks[0]['short']}." for label, tasks in sections if tasks]
    waiting = ", ".join(task["short"] for task in briefing["blocked"])
    return " ".join([*parts, f"Waiting: {waiting}." if waiting else "No blockers."])
