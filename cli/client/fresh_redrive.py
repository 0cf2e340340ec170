"""The question before `mesh redrive --fresh` discards the steps of every failed task."""

from __future__ import annotations

import sys
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from cli.client.session import is_typed_at_prompt
from mesh.core.errors import Precondition

if TYPE_CHECKING:
    from cli.app import App


def confirm(app: App, args: Mapping[str, Any]) -> None:
    """
    Ask a person at a shell prompt to confirm, and raise Precondition unless they say yes.

    Any other caller is not asked, and only gets the node's warning.
    """
    if args.get("node") or "batch" in args or app.is_json:
        return
    if not (sys.stdin.isatty() and is_typed_at_prompt()):
        return
    app.note("every failed task of the mesh would lose its stored steps, and repeat them")
    print("Go on? [y/N] ", end="", file=sys.stderr, flush=True)
    if sys.stdin.readline().strip().casefold() not in {"y", "yes"}:
        raise Precondition(
            "nothing was requeued",
            hint="name the tasks: mesh redrive --fresh ITEM, or: mesh redrive --fresh --batch KEY",
        )
