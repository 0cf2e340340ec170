"""`mesh edit`: `update`, or without options the description in the user's editor."""

from __future__ import annotations

import sys
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

from cli.client.invoke import execute
from crdt.text import merge
from mesh.core.decoding import decode_text
from mesh.core.errors import UsageError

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
    item = app.call("show", args)
    before = item["fields"].get("description") or ""
    with _edited(app, before) as after:
        if after.rstrip("\n") == before.replace("\r\n", "\n").rstrip("\n"):
            app.done(item, "nothing changed")
            return 0
        # The description may have changed while the editor was open.
        current = app.call("show", {"node": item["id"]})["fields"].get("description") or ""
        text = merge(*(version.rstrip("\n") for version in (before, current, after)))
        return execute(app, operation, {"node": item["id"], "set": [["description", text]]})


@contextmanager
def _edited(app: App, text: str) -> Iterator[str]:
    """Yield *text* as the user has edited it. The file stays unless that was surely stored."""
    import tempfile  # noqa: PLC0415 - other calls start faster without these
    from pathlib import Path  # noqa: PLC0415 - as above

    import click  # noqa: PLC0415 - as above

    given = f"{text}\n".encode() if text and not text.endswith("\n") else text.encode()
    with tempfile.NamedTemporaryFile(prefix="mesh-edit-", suffix=".md", delete=False) as file:
        file.write(given)
    path = Path(file.name)
    is_stored = False
    try:
        try:
            click.edit(filename=file.name)
        except click.ClickException as error:
            raise UsageError(error.message, hint="check VISUAL or EDITOR") from None
        after = decode_text(path.read_bytes(), file.name, hint="set the editor to save UTF-8")
        yield after.replace("\r\n", "\n")
        is_stored = True
    finally:
        if not is_stored and path.exists() and path.read_bytes() != given:
            app.note(f"the edit was not stored; what you typed is kept in {path}")
        else:
            path.unlink(missing_ok=True)
