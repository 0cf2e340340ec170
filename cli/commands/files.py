"""Commands that take local paths and may run for long: `attach`, `file get`, `artifacts --save`."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from cli.app import App, printable
from cli.client.invoke import execute
from cli.output import files as output
from cli.output import tasks
from cli.output.processes import size
from mesh.operations.spec import Operation

#: The node gives up when a transfer stalls, so the command needs no tight limit of its own.
TRANSFER_S_MAX: Final = 2 * 86_400.0


def attach(app: App, operation: Operation, args: dict[str, Any]) -> int:
    args["files"] = [_absolute(path) for path in args["files"]]
    data = _call(app, operation.name, args, is_write=True)
    app.done(data, output.attach(data))
    return 0


def get(app: App, operation: Operation, args: dict[str, Any]) -> int:
    data = _call(app, operation.name, {**args, "to": _absolute(args["to"])})
    app.done(data, output.file_get(data))
    return 0


def artifacts(app: App, operation: Operation, args: dict[str, Any]) -> int:
    if "save" not in args:
        return execute(app, operation, args)
    data = _call(app, operation.name, {**args, "save": _absolute(args["save"])})
    app.done(data, tasks.artifacts(data))
    if not any(artifact["path"] for artifact in data):
        app.note("no files were saved: none is attached to this task or its dependencies")
    return 0


def _absolute(path: str) -> str:
    # The node does not run in the caller's folder.
    return str(Path(path).absolute())


def _call(app: App, name: str, args: dict[str, Any], *, is_write: bool = False) -> Any:
    def show(report: dict[str, Any]) -> None:
        done = f"{size(report['bytes'])} of {size(report['size'])}"
        app.progress(printable(f"{report['name']}: {done}"))

    return app.call(name, args, is_write=is_write, timeout_s=TRANSFER_S_MAX, on_item=show)
