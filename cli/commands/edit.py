"""`mesh edit`: `update`, or without options the description in the user's editor."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

from cli.client.invoke import execute
from crdt.text import merge

if TYPE_CHECKING:
    from cli.app import App
    from mesh.operations.spec import Operation


def run(app: App, operation: Operation, args: dict[str, Any]) -> int:
    """
    Run `mesh edit`: update an item's fields, or open its description in the user's editor.

    The editor opens only at a terminal, for a single item, and if no other change was requested.
    """
    is_bare = set(args) == {"node"} and isinstance(args["node"], str)
    if not (is_bare and sys.stdin.isatty() and sys.stdout.isatty()):
        return execute(app, operation, args)
    import click  # noqa: PLC0415 - other calls start faster without it

    item = app.call("show", args)
    before = item["fields"].get("description") or ""
    after = click.edit(before, extension=".md")
    if after is None or after.rstrip("\n") == before.rstrip("\n"):
        app.done(item, "nothing changed")
        return 0
    # The description may have changed while the editor was open.
    current = app.call("show", {"node": item["id"]})["fields"].get("description") or ""
    text = merge(*(version.rstrip("\n") for version in (before, current, after)))
    return execute(app, operation, {"node": item["id"], "set": [["description", text]]})
