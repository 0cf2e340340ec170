"""`mesh health`: run the health checks, with an exit code for container and service managers."""

from __future__ import annotations

from typing import Any

from cli.app import App
from cli.output.monitoring import health as shown
from cli.parsing.from_spec import handwritten
from mesh.operations.spec import Operation


@handwritten("health")
def health(app: App, operation: Operation, args: dict[str, Any]) -> int:
    """Run the node's health checks and print the results; exit with 1 if a critical one fails."""
    checks = app.call(operation.name, args)
    code = int(any(check["critical"] and not check["ok"] for check in checks))
    app.done(checks, shown(checks), code=code)
    return code
