"""The pages of the manual, for `mesh help --page`."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from mesh.core.errors import NotFound, UsageError

#: The manual is beside the packages, both in a clone and in an installed wheel.
FOLDER: Final = Path(__file__).parents[2] / "docs"
#: Released pages that have been merged into others, whose names still work.
MERGED: Final = {
    "development/literature.md": "development/decisions.md",
    "guides/call-tools.md": "guides/resume-and-approve.md",
    "guides/run-a-fleet.md": "guides/join-machines.md",
    "reference/agents/git.md": "reference/agents/landing.md",
    "reference/agents/project-file.md": "reference/agents/setup.md",
    "reference/python/deployments.md": "reference/python/steps.md",
    "reference/python/once.md": "reference/python/steps.md",
    "reference/python/restarts.md": "reference/python/waiting.md",
    "reference/python/signals.md": "reference/python/failures.md",
    "reference/tasks/majority.md": "reference/tasks/splits.md",
}


def find_page(name: str) -> Path:
    """
    Return the page whose path ends with *name*, such as `queries` or `tasks/queries.md`.

    A link can be given as it stands in a page: leading `../` and an anchor are ignored.

    Raises:
        NotFound: No page has that name.
        UsageError: Several pages have it.
    """
    path = name.partition("#")[0].lstrip("./").removesuffix(".md")
    pages = sorted(page.relative_to(FOLDER).as_posix() for page in FOLDER.rglob("*.md"))
    matches = [page for page in (*pages, *MERGED) if f"/docs/{page}".endswith(f"/{path}.md")]
    if not matches:
        raise NotFound(
            f"the manual has no page {name!r:.60}", hint="`mesh help --page index` lists the pages"
        )
    if len(matches) > 1:
        raise UsageError(f"several pages are named {name!r}", hint=f"use {' or '.join(matches)}")
    return FOLDER / MERGED.get(matches[0], matches[0])
