"""
Generate this release's steps in docs/reference/operations/backup-and-upgrade.md.

Run `python -m tools.upgrade_reference`. A test fails if the page is out of date.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import Final

from mesh.features.cluster.upgrade_steps import STEPS

PAGE: Final = Path(__file__).parent.parent / "docs/reference/operations/backup-and-upgrade.md"
#: The comment after which the rest of the page is generated.
_MARK: Final = re.compile(r"<!-- Steps: generated.*\n")


def render() -> str:
    """Return the page with today's steps."""
    page = PAGE.read_text()
    mark = _MARK.search(page)
    assert mark is not None
    sections = (
        f"\n#### {part}\n\n" + "".join(f"- **{step.title}.** {step.text}\n" for step in steps)
        for part, steps in STEPS.items()
    )
    return page[: mark.end()] + "".join(sections)


if __name__ == "__main__":
    PAGE.write_text(render())
