"""`mesh backup` and `mesh restore`: a home as one file, and back."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

import click

from cli import interrupts
from cli.app import App
from cli.output.processes import size
from cli.parsing.from_spec import by_hand
from cli.parsing.options import command
from mesh.operations.spec import Operation

#: A large home on a slow disk takes minutes.
BACKUP_S_MAX: Final = 3_600.0


@by_hand("backup")
def backup(app: App, operation: Operation, given: dict[str, Any]) -> int:
    # The node runs in another folder than the one in which this was typed.
    for name in ("file", "passphrase_file"):
        if given.get(name):
            given[name] = str(Path(given[name]).expanduser().absolute())
    data = app.call(operation.name, given, timeout_s=BACKUP_S_MAX)
    files = f"{data['files']} files, " if data.get("files") else ""
    told = f"{data['entries']} entries, {files}{size(data['bytes'])}, checked"
    app.done(data, f"✓ {data['file']}: {told}; it has the node's key, so keep it private")
    return 0


@command("restore")
@click.argument("file", type=click.Path(path_type=Path))
@click.option(
    "--passphrase-file",
    type=click.Path(path_type=Path),
    metavar="PATH",
    help="A file with the passphrase, if it has one.",
)
def restore(app: App, file: Path, passphrase_file: Path | None) -> None:
    """
    Make a home of the back-up FILE: at --home, where no node may be yet.

    It takes the place of the home that was backed up, which must never run again. What that has
    written since comes back from the members, and until each has said what it holds the restored
    home reads, and does not write. To have a second node beside the original, join anew.
    """
    from mesh.node.clock import wall_ms  # noqa: PLC0415 - the node, only when needed
    from mesh.node.restore import restore_home  # noqa: PLC0415 - as above
    from mesh.worknode.text import iso  # noqa: PLC0415 - as above

    with interrupts.raising():
        done = restore_home(file, app.home.path, wall_ms(), passphrase_file=passphrase_file)
    data: dict[str, Any] = {
        "home": str(done.home),
        "node_id": done.node_key.hex(),
        "entries": done.entries,
        "made_at": iso(done.made_ms),
        "waits": done.waits,
    }
    lines = [
        f"✓ node {data['node_id'][:8]} as it was at {data['made_at']}: {done.entries} entries",
        f"  home: {done.home}",
        "  next: see that the original never runs again, then mesh up",
    ]
    if done.waits:
        lines.append("  it writes as soon as all members have said what they hold of its log")
    app.done(data, "\n".join(lines))
