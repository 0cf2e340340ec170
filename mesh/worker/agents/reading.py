"""The folder of an agent that only reads, to plan or to review. Whatever it writes is discarded."""

from __future__ import annotations

import threading
from collections.abc import Callable, Mapping
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Final

from attrs import evolve, field, frozen

from mesh.core.errors import LocalError
from mesh.runs.outcomes import Report
from mesh.worker.agents.jobs import Job
from mesh.worker.agents.models import Purpose
from mesh.worker.clock import SYSTEM, Clock
from mesh.worker.git.branches import leftovers
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.worktrees import local_files
from mesh.worker.git.worktrees.environments import Use
from mesh.worker.git.worktrees.preparation import prepare, temporary_folder, throwaway
from mesh.worker.landing.settings import GitSettings
from mesh.worker.services import Services
from mesh.worker.shell import mask

_OUTPUT_CHARACTERS_MAX: Final = 500
#: Follows the output of a failed set-up, for an agent that judges work.
OUTAGE_NOTE: Final = "If the cause is an outage, as of a registry, it is no fault of the work."


@frozen
class ReadingCheckout:
    """
    A temporary folder, and the job to be done in it; implements `Checkout`.

    Each run with the same *purpose* gets the same path, where its agent finds its conversation.
    """

    folder: Path
    job: Job
    purpose: Purpose
    resources: ExitStack
    environment: Mapping[str, str] = field(factory=dict)
    briefing: str = ""
    services: Services = field(factory=Services, kw_only=True)

    @classmethod
    def open(
        cls, job: Job, purpose: Purpose, repository: Repository | None, commit: str | None
    ) -> ReadingCheckout:
        """Check out *commit*; without one, the folder is empty."""
        with ExitStack() as resources:
            if repository is None or commit is None:
                folder = resources.enter_context(temporary_folder("mesh-", purpose.key))
            else:
                folder = resources.enter_context(throwaway(repository, commit, purpose.key)).folder
                local_files.spare_tracked_values(repository, ())
            return cls(folder, job, purpose, resources.pop_all())

    @classmethod
    def prepared(
        cls,
        job: Callable[[str], Job],
        purpose: Purpose,
        repository: Repository | None,
        commit: str | None,
        *,
        stopping: threading.Event,
        setup: str | None = None,
    ) -> ReadingCheckout:
        """
        Like `open`, and run the *setup* command, by default that of the clone.

        *job* gets a sentence on how that went, which is empty if there was nothing to do.
        """
        if repository is None or commit is None:
            return cls.open(job(""), purpose, repository, commit)
        settings = GitSettings.of(repository)
        with ExitStack() as resources:
            worktree = resources.enter_context(throwaway(repository, commit, purpose.key))
            setup = setup or settings.setup_in(repository)
            with closing(settings.shell(stopping, repository.clock)) as shell:
                failed = prepare(worktree, shell, setup, Use.READER)
            note = f"It has been set up with `{mask(setup)}`." if setup else ""
            if failed is not None:
                step = mask(failed.command)
                output = failed.output[-_OUTPUT_CHARACTERS_MAX:].strip()
                note = f"It is not fully set up, because `{step}` {failed.ending}: {output}"
                note += f"\n{OUTAGE_NOTE}"
            services = evolve(settings.services, may_fail=True)
            note = f"{note} {mask(services.briefing)}".strip()
            return cls(worktree.folder, job(note), purpose, resources.pop_all(), services=services)

    def checkpoint(self) -> None:
        pass

    def finish(self, report: Report) -> Report:
        self.resources.close()
        return report


def repository_at(folder: Path, clock: Clock = SYSTEM) -> Repository | None:
    with suppress(LocalError):
        return Repository.open(folder, clock)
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
