"""The folder of an agent that only reads, to plan or to review. Whatever it writes is discarded."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from contextlib import ExitStack, suppress
from pathlib import Path

from attrs import field, frozen

from mesh.core.errors import LocalError
from mesh.worker.agents.jobs import Job
from mesh.worker.git import leftovers
from mesh.worker.git.preparation import throwaway
from mesh.worker.git.repository import Repository
from mesh.worker.protocols import Report


@frozen
class ReadingCheckout:
    """A temporary folder, and the job to be done in it; implements `Checkout`."""

    folder: Path
    job: Job
    resources: ExitStack
    environment: Mapping[str, str] = field(factory=dict)
    briefing: str = ""

    @classmethod
    def open(cls, job: Job, repository: Repository | None, commit: str | None) -> ReadingCheckout:
        """Check out *commit*; without one, the folder is empty."""
        with ExitStack() as resources:
            if repository is None or commit is None:
                folder = Path(resources.enter_context(tempfile.TemporaryDirectory(prefix="mesh-")))
            else:
                folder = resources.enter_context(throwaway(repository, commit)).folder
            return cls(folder, job, resources.pop_all())

    def checkpoint(self) -> None:
        pass

    def finish(self, report: Report) -> Report:
        self.resources.close()
        return report


def repository_at(folder: Path) -> Repository | None:
    with suppress(LocalError):
        return Repository.open(folder)
    return None


def remove_checkouts(folder: Path) -> None:
    """Remove the temporary checkouts that killed workers have left in the clone at *folder*."""
    if (repository := repository_at(folder)) is not None:
        leftovers.remove_checks(repository)


def folder_notes(commit: str | None, folder: Path) -> str:
    """Tell the agent what its folder holds. *folder* is where the worker was started."""
    if commit is None:
        return f"This folder is empty. The project's files are in {folder}; do not change them."
    return f"This is a temporary checkout of commit {commit[:12]}. Changes to it are discarded."
