"""Warnings for a lander whose check is not the one that a delivery or the project expects."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from mesh.core.checks import differences
from mesh.worker.shell import command_of


def warnings(check: str | None, delivered: Iterable[str | None]) -> Iterator[str]:
    """Name each check of the project, and each *delivered* one, that is not *check*."""
    # A lander without a check leaves alone the deliveries that need one.
    for other in sorted({None, *(delivered if check else ())}, key=str):
        for text in differences(command_of(check), worker=other, project=None):
            yield f"mesh: warning: this lander {text}; such landings are flagged"
