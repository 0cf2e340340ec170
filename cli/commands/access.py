"""Commands that show what they do to rights, and ask before they do it: revoke, adopt, leave."""

from __future__ import annotations

import shutil
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from cli.app import App
from cli.commands.join import undo
from cli.daemon import spawn
from cli.output import access, cluster
from cli.parsing.from_spec import by_hand
from mesh.core.errors import LocalError, Unknown, UsageError
from mesh.operations.spec import Operation
from mesh.operations.specs.cluster import SYNC_S_DEFAULT
from mesh.storage import attempt_logs, blobs

#: The answer may take so much longer than the wait for a member.
_SLACK_S: Final = 10.0
#: A long log is read as it is audited.
_AUDIT_S_MAX: Final = 600.0


@by_hand("revoke")
def revoke(app: App, operation: Operation, given: dict[str, Any]) -> int:
    return agreed(app, operation, given, plan=access.plan, done=access.revoke)


@by_hand("recover")
def recover(app: App, operation: Operation, given: dict[str, Any]) -> int:
    if not given.get("code"):
        # On standard error, so that the answer on standard output stays one document.
        if sys.stdin.isatty():
            print("recovery code: ", end="", file=sys.stderr, flush=True)
        given["code"] = sys.stdin.readline().strip()
    return agreed(app, operation, given, plan=access.takeover, done=access.recover)


@by_hand("adopt")
def adopt(app: App, operation: Operation, given: dict[str, Any]) -> int:
    return agreed(app, operation, given, plan=access.adoption, done=access.adopt)


def agreed(
    app: App,
    operation: Operation,
    given: dict[str, Any],
    *,
    plan: Callable[[dict[str, Any]], str],
    done: Callable[[dict[str, Any]], str],
    then: Callable[[], None] | None = None,
    timeout_s: float | None = None,
) -> int:
    """Show the plan, and do it if a person at a terminal agrees, or has with --yes; *then* more."""
    if given.get("dry_run"):
        data = app.call(operation.name, given)
        app.done(data, plan(data))
        return 0
    if not given.get("yes"):
        data = app.call(operation.name, given)
        if not app.is_json:
            app.note(plan(data))
        if not sys.stdin.isatty():
            raise UsageError("nothing was done: nobody is here to be asked", hint="say --yes")
        if not _agrees():
            raise LocalError("nothing was done", hint="answer y, or say --yes")
    data = app.call(operation.name, {**given, "yes": True}, timeout_s=timeout_s, is_write=True)
    if given.get("yes") and not app.is_json:
        app.note(plan(data))
    if then is not None:
        then()
    app.done(data, done(data))
    return 0


def _agrees() -> bool:
    # On standard error, so that the answer on standard output stays one document.
    print("do it? [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


@by_hand("leave")
def leave(app: App, operation: Operation, given: dict[str, Any]) -> int:
    timeout_s = given.setdefault("timeout", SYNC_S_DEFAULT) + _SLACK_S

    def gone() -> None:
        if app.home.find_socket() is not None:
            app.call("down")
        if not spawn.wait_until_stopped(app.home):
            raise Unknown(
                "the node has not stopped, so its key is still here",
                hint="`mesh down`, and then again: mesh leave --force",
            )
        for folder in (blobs.FOLDER, attempt_logs.FOLDER):
            shutil.rmtree(app.home.path / folder, ignore_errors=True)
        undo(app.home)

    return agreed(
        app,
        operation,
        given,
        plan=cluster.leaving,
        done=cluster.leave,
        then=gone,
        timeout_s=timeout_s,
    )


@by_hand("audit")
def audit(app: App, operation: Operation, given: dict[str, Any]) -> int:
    if given.get("export"):
        # The node runs in another folder than the one in which this was typed.
        given["export"] = str(Path(given["export"]).expanduser().absolute())
    data = app.call(operation.name, given, timeout_s=_AUDIT_S_MAX)
    app.done(data, access.audit(data))
    return 0
