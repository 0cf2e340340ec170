"""`mesh audit`, and the commands that ask for confirmation: revoke, recover, adopt, leave."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

from cli.app import App
from cli.commands.join import delete_node_files
from cli.daemon import spawn
from cli.output import access, cluster
from cli.parsing.from_spec import handwritten
from mesh.core.errors import LocalError, MeshError, NotFound, Unknown, UsageError
from mesh.operations.spec import Operation
from mesh.operations.specs.cluster import SYNC_S_DEFAULT
from mesh.storage.erase import delete_remains

#: Time allowed for the response, beyond the wait for another member.
_SLACK_S: Final = 10.0
#: An audit reads the whole log, which may be long.
_AUDIT_S_MAX: Final = 600.0


@handwritten("revoke")
def revoke(app: App, operation: Operation, args: dict[str, Any]) -> int:
    if args.get("recovery_code") == "-":
        args["recovery_code"] = _read_code()

    def ask_more(preview: dict[str, Any]) -> None:
        if preview.get("tasks") and not args.get("pause"):
            args["pause"] = _confirm("pause these open tasks too?")
        if preview.get("schedules") and not args.get("schedules"):
            args["schedules"] = "keep" if _confirm("let these schedules go on?") else "stop"

    return run_confirmed(
        app, operation, args, preview=access.revoke_preview, done=access.revoke, ask=ask_more
    )


@handwritten("recover")
def recover(app: App, operation: Operation, args: dict[str, Any]) -> int:
    if not args.get("code"):
        args["code"] = _read_code()
    return run_confirmed(app, operation, args, preview=access.recover_preview, done=access.recover)


def _read_code() -> str:
    # Prompt on standard error, so that standard output remains a single document.
    if sys.stdin.isatty():
        print("recovery code: ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip()


@handwritten("adopt")
def adopt(app: App, operation: Operation, args: dict[str, Any]) -> int:
    return run_confirmed(app, operation, args, preview=access.adopt_preview, done=access.adopt)


def run_confirmed[Result](
    app: App,
    operation: Operation,
    args: dict[str, Any],
    *,
    preview: Callable[[Result], str],
    done: Callable[[Result], str],
    then: Callable[[], None] | None = None,
    ask: Callable[[dict[str, Any]], None] | None = None,
    timeout_s: float | None = None,
) -> int:
    """
    Show what *operation* would do, and run it once the user confirms or has passed --yes.

    *preview* renders the dry run and *done* the result. *then* is called after the operation,
    before its result is printed. *ask* gets the dry run's result after the user has confirmed, and
    may change *args*.
    """
    if args.get("dry_run"):
        data = app.call(operation.name, args)
        app.done(data, preview(data))
        return 0
    if not args.get("yes"):
        data = app.call(operation.name, args)
        if not app.is_json:
            app.note(preview(data))
        if not sys.stdin.isatty():
            raise UsageError(
                "nothing was done: there is no terminal to ask for confirmation", hint="pass --yes"
            )
        if not _confirm():
            raise LocalError(
                "nothing was done: the action was not confirmed", hint="answer y, or pass --yes"
            )
        if ask is not None:
            ask(data)
    data = app.call(operation.name, {**args, "yes": True}, timeout_s=timeout_s, is_write=True)
    if args.get("yes") and not app.is_json:
        app.note(preview(data))
    if then is not None:
        then()
    app.done(data, done(data))
    return 0


def _confirm(question: str = "continue?") -> bool:
    # Prompt on standard error, so that standard output remains a single document.
    print(f"{question} [y/N] ", end="", file=sys.stderr, flush=True)
    return sys.stdin.readline().strip().lower() in {"y", "yes"}


@handwritten("leave")
def leave(app: App, operation: Operation, args: dict[str, Any]) -> int:
    timeout_s = args.setdefault("timeout", SYNC_S_DEFAULT) + _SLACK_S

    def delete_home() -> None:
        if app.home.find_socket() is not None:
            app.call("down")
        if not spawn.wait_until_stopped(app.home):
            raise Unknown(
                "the node did not stop in time, so its private key and data were not deleted",
                hint="run `mesh down`, then: mesh leave --force",
            )
        for path in delete_remains(app.home.path):
            app.warning(f"cannot delete {path}; remove it yourself")
        delete_node_files(app.home)

    return run_confirmed(
        app,
        operation,
        args,
        preview=cluster.leave_preview,
        done=cluster.leave,
        then=delete_home,
        timeout_s=timeout_s,
    )


@handwritten("audit")
def audit(app: App, operation: Operation, args: dict[str, Any]) -> int:
    if args.get("export"):
        # The node's working directory differs from the caller's.
        args["export"] = str(Path(args["export"]).expanduser().absolute())

    def call(what: str | None) -> Any:
        return app.call(operation.name, {**args, "what": what}, timeout_s=_AUDIT_S_MAX)

    try:
        data = call(args.get("what"))
    except MeshError as error:
        from cli.commands.audit_commit import audit_revision  # noqa: PLC0415 - seldom needed

        if error.code != NotFound.code or (data := audit_revision(args["what"], call)) is None:
            raise
    app.done(data, access.audit(data))
    return 0
