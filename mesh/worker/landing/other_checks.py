"""Warnings for a lander whose check is not the one that a delivery or the project expects."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from mesh.core.checks import differences
from mesh.worker.git.clones import project_values
from mesh.worker.git.clones.repository import Repository
from mesh.worker.shell import command_of


def project_check(repository: Repository) -> str | None:
    """Return the check of the clone's project file, as it may be stored in the log."""
    return command_of(next(iter(project_values.layered(repository.common, "mesh.check", ())), None))


def warnings(
    project: str | None, check: str | None, delivered: Iterable[str | None]
) -> Iterator[str]:
    """Name each check of the project, and each *delivered* one, that is not *check*."""
    # A lander without a check leaves alone the deliveries that need one.
    for other in sorted({None, *(delivered if check else ())}, key=str):
        for text in differences(command_of(check), worker=other, project=project):
            yield f"mesh: warning: this lander {text}; such landings are flagged"
