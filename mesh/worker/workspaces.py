"""The default workspace: the current folder. `git.attempts` has the one for worktrees."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from attrs import field, frozen

from mesh.runs.outcomes import Report
from mesh.worker.protocols import Assignment, Client
from mesh.worker.services import Services


@frozen
class SharedFolder:
    """
    Runs every task of a worker in the same directory, and commits nothing; the default.

    It implements both `Workspace` and `Checkout`.
    """

    folder: Path
    environment: Mapping[str, str] = field(factory=dict)
    task_filter: Mapping[str, Any] = field(factory=dict)
    begin_arguments: Mapping[str, Any] = field(factory=dict, init=False)
    briefing: str = ""
    services: Services = field(factory=Services, kw_only=True)

    def prepare(self, assignment: Assignment) -> SharedFolder:  # noqa: ARG002
        return self

    def tidy(self, client: Client) -> None:
        pass

    def checkpoint(self) -> None:
        pass

    def finish(self, report: Report) -> Report:
        return report
