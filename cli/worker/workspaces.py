"""Workspaces: the current folder, and a git worktree per task."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from attrs import field, frozen

from cli.worker.protocols import Assignment, Client, Report
from cli.worker.worktree import Repository, branch_of


@frozen
class SharedFolder:
    """Runs every task in the same folder. It is both the workspace and each attempt's checkout."""

    folder: Path
    environment: Mapping[str, str] = field(factory=dict)
    task_filter: Mapping[str, Any] = field(factory=dict)

    def prepare(self, assignment: Assignment) -> SharedFolder:  # noqa: ARG002
        return self

    def between_tasks(self, client: Client) -> bool:  # noqa: ARG002
        return False

    def checkpoint(self) -> None:
        pass

    def finish(self, report: Report) -> Report:
        return report


@frozen
class _Worktree:
    repository: Repository
    folder: Path
    environment: Mapping[str, str]

    def checkpoint(self) -> None:
        pass

    def finish(self, report: Report) -> Report:
        self.repository.end(self.folder)
        return report


@frozen
class Worktrees:
    """Runs each task in a git worktree on its own branch."""

    repository: Repository
    task_filter: Mapping[str, Any] = field(factory=dict)

    def prepare(self, assignment: Assignment) -> _Worktree:
        task: Mapping[str, Any] = assignment.task
        branch = task["fields"].get("branch") or branch_of(task["short"], task["title"])
        folder = self.repository.begin(task["short"], branch)
        assignment.client.call("update", {"node": task["id"], "set": [["branch", branch]]})
        return _Worktree(self.repository, folder, {"MESH_TASK_BRANCH": branch})

    def between_tasks(self, client: Client) -> bool:  # noqa: ARG002
        return False
