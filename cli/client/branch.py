"""On which git branch a command is run, read as git keeps it: to start git takes longer."""

from __future__ import annotations

import os
from typing import Final

_HEAD: Final = "ref: refs/heads/"
#: What everybody starts from says nothing of where the work is.
_TRUNKS: Final = frozenset({"main", "master", "trunk"})


def current_branch() -> str | None:
    """The branch of the folder, None outside of a repository and on its trunk."""
    try:
        here = os.getcwd()  # noqa: PTH109 - `Path.cwd` makes two objects of it
        while not os.path.lexists(git := f"{here}/.git"):
            here, below = os.path.dirname(here), here  # noqa: PTH120 - as above
            if here == below:
                return None
        if os.path.isfile(git):  # noqa: PTH113 - as above
            git = os.path.join(here, _line(git).removeprefix("gitdir: "))  # noqa: PTH118 - as above
        head = _line(f"{git}/HEAD")
    except (OSError, UnicodeDecodeError):
        return None
    name = head.removeprefix(_HEAD)
    return name if head != name and name not in _TRUNKS else None


def _line(path: str) -> str:
    with open(path, encoding="utf-8") as file:  # noqa: PTH123 - as above
        return file.readline(4096).strip()
