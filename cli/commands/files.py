"""Commands that take local paths and may run for long: `attach`, `file get`, `artifacts --save`."""

from __future__ import annotations

import os
from typing import Any

from cli.app import App
from cli.client.invoke import execute
from cli.client.transfers import absolute, receive, send, transfer
from cli.output import files as output
from cli.output import tasks
from mesh.operations.spec import Operation


def attach(app: App, operation: Operation, args: dict[str, Any]) -> int:
    args["files"] = [absolute(path) for path in args["files"]]
    data = send(app, args) if _is_confined() else transfer(app, operation.name, args, is_write=True)
    app.done(data, output.attach(data))
    return 0


def get(app: App, operation: Operation, args: dict[str, Any]) -> int:
    args["to"] = absolute(args["to"])
    data = receive(app, args) if _is_confined() else transfer(app, operation.name, args)
    app.done(data, output.file_get(data))
    return 0


def artifacts(app: App, operation: Operation, args: dict[str, Any]) -> int:
    if "save" not in args:
        return execute(app, operation, args)
    data = transfer(app, operation.name, {**args, "save": absolute(args["save"])})
    app.done(data, tasks.artifacts(data))
    if not any(artifact["path"] for artifact in data):
        app.note("no files were saved: none is attached to this task or its dependencies")
    return 0


def _is_confined() -> bool:
    return "MESH_CONFINED" in os.environ
