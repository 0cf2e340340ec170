"""`mesh health`: the checks, with an exit code for whoever starts containers and services."""

from __future__ import annotations

from typing import Any

from cli.app import App
from cli.output.health import health as shown
from cli.parsing.from_spec import by_hand
from mesh.operations.spec import Operation


@by_hand("health")
def health(app: App, operation: Operation, given: dict[str, Any]) -> int:
    """Ask, and say by the exit code whether the node is of use."""
    found = app.call(operation.name, given)
    code = int(any(check["critical"] and not check["ok"] for check in found))
    app.done(found, shown(found), code=code)
    return code
