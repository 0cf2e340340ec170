"""Tracked names that are one file, on a file system that ignores case, as a Mac's does."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path


def case_twins(folder: Path, names: Iterable[str]) -> set[str]:
    """Return those *names* in *folder*. Git reports one of them as modified in any checkout."""
    first: dict[str, str] = {}
    twins = set()
    for name in names:
        if (other := first.setdefault(name.casefold(), name)) != name:
            with suppress(OSError):
                if (folder / name).samefile(folder / other):
                    twins |= {name, other}
    return twins
