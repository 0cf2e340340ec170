"""`mesh backup` and `mesh restore`."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import click

from cli import interrupts
from cli.app import App
from cli.output.processes import size
from cli.parsing.from_spec import handwritten
from cli.parsing.options import command
from mesh.operations.spec import Operation

#: A large home on a slow disk takes minutes.
BACKUP_S_MAX: Final = 3_600.0


@handwritten("backup")
def backup(app: App, operation: Operation, args: dict[str, Any]) -> int:
    # The node's working directory differs from the caller's.
    for name in ("file", "passphrase_file"):
        if args.get(name):
            args[name] = str(Path(args[name]).expanduser().absolute())
    data = app.call(operation.name, args, timeout_s=BACKUP_S_MAX)
    files = f"{data['files']} files, " if data.get("files") else ""
    summary = f"{data['entries']} entries, {files}{size(data['bytes'])}, checked"
    app.done(data, f"✓ {data['file']}: {summary}; it contains the node's key, so keep it private")
    return 0


@command("restore")
@click.argument("file", type=click.Path(path_type=Path))
@click.option(
    "--passphrase-file",
    type=click.Path(path_type=Path),
    metavar="PATH",
    help="Read the passphrase of an encrypted backup from this file.",
)
def restore(app: App, file: Path, passphrase_file: Path | None) -> None:
    """
    Restore the backup FILE into the directory --home, which must not contain a node.

    The restored node replaces the original, which must never run again. Writes made since the
    backup come back from the other members, and the node is read-only until each of them has
    reported which of its writes it has. For a second node alongside the original, use `mesh join`.
    """
    from mesh.node.clock import wall_ms  # noqa: PLC0415 - the node, only when needed
    from mesh.node.restore import restore_home  # noqa: PLC0415 - as above
    from mesh.worknode.syntax.text import iso  # noqa: PLC0415 - as above

    with interrupts.raising():
        done = restore_home(file, app.home.path, wall_ms(), passphrase_file=passphrase_file)
    data: dict[str, Any] = {
        "home": str(done.home),
        "node_id": done.node_key.hex(),
        "entries": done.entries,
        "made_at": iso(done.backup_ms),
        "waits": done.waits,
    }
    lines = [
        f"✓ node {data['node_id'][:8]} as it was at {data['made_at']}: {done.entries} entries",
        f"  home: {done.home}",
        "  next: make sure that the original never runs again, then mesh up",
    ]
    if done.waits:
        lines.append(
            "  it is read-only until every member has reported which of this node's writes it has"
        )
    app.done(data, "\n".join(lines))
