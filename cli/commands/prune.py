"""`mesh prune`: shows what goes, offers a backup, and asks."""

from __future__ import annotations

import os
import sys
import time
from pathlib import Path
from typing import Any, Final

from cli.app import App
from cli.client.session import find_session
from cli.commands.backup import BACKUP_S_MAX
from cli.commands.clone_setup.questions import confirm
from cli.output import pruning
from cli.parsing.from_spec import handwritten
from mesh.core.errors import Denied, LocalError, UsageError
from mesh.core.sessions import is_detected
from mesh.operations.spec import Operation

#: A pruning takes as long as the log is large, and shows its progress.
_FOREVER_S: Final = 366 * 86_400.0


@handwritten("prune")
def prune(app: App, operation: Operation, args: dict[str, Any]) -> int:
    if "MESH_TASK_ID" in os.environ:
        raise Denied(
            "pruning destroys data, so a task's command may not ask for it",
            hint="a person can run `mesh prune` on the keeper's machine",
        )
    # A session name would hide that the caller is a coding agent.
    if not is_detected(app.session):
        app.session, _ = find_session(app.home.path)
    began_s = time.monotonic()

    def show(item: dict[str, str]) -> None:
        app.progress(f"{item['progress']} ({time.monotonic() - began_s:.0f} s)")

    data = app.call(operation.name, args, timeout_s=_FOREVER_S, on_item=show)
    if args.get("off"):
        app.done(data, "✓ the daily pruning is off")
    elif args.get("dry_run"):
        app.done(data, pruning.preview(data))
    else:
        if not args.get("yes") and (data["is_needed"] or args.get("daily") or args.get("later")):
            _ask(app, data, is_daily=bool(args.get("daily")))
            shown = {"before_ms": data["before_ms"], "node": data["subtree"], "yes": True}
            began_s = time.monotonic()
            data = app.call(operation.name, args | shown, timeout_s=_FOREVER_S, on_item=show)
        app.done(data, pruning.outcome(data))
    return 0


def _ask(app: App, data: dict[str, Any], *, is_daily: bool) -> None:
    if sys.stdin.isatty() or not app.is_json:
        app.note(pruning.preview(data))
    if not sys.stdin.isatty():
        raise UsageError(
            "nothing was pruned: there is no terminal to ask for confirmation", hint="pass --yes"
        )
    # Not in the working directory, where it could be committed with the node's key.
    backup = Path.home() / time.strftime("mesh-%Y%m%d-%H%M%S.backup")
    if data["is_needed"] and confirm(f"back up to {backup} first?", default=True):
        app.progress("backing up")
        app.call("backup", {"file": str(backup)}, timeout_s=BACKUP_S_MAX)
        app.note(f"✓ {backup}: it has the node's key and any redacted text, so keep it private")
    elif data["is_needed"]:
        app.note("no backup was made")
    if not confirm("prune now, and every day without asking?" if is_daily else "prune?"):
        raise LocalError("nothing was pruned: it was not confirmed", hint="answer y, or pass --yes")
