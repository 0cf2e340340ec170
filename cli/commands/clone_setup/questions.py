"""The questions of `mesh setup`, at the terminal."""

from __future__ import annotations

import sys

from mesh.core.visible_text import printable


def answer(question: str) -> str | None:
    """Return the reply in lower case; None at the end of the input."""
    print(f"{printable(question)} ", end="", file=sys.stderr, flush=True)
    line = sys.stdin.readline()
    return line.strip().lower() if line else None


def confirm(question: str, *, default: bool = False) -> bool:
    """An empty line gives *default*, and the end of the input declines."""
    reply = answer(f"{question} {'[Y/n]' if default else '[y/N]'}")
    return default if reply == "" else reply in {"y", "yes"}
