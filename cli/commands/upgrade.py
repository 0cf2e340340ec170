"""`mesh upgrade --check`, with an exit code for whoever upgrades many machines."""

from __future__ import annotations

from typing import Any

from cli.app import App
from cli.output.cluster import upgrade as shown
from cli.parsing.from_spec import by_hand
from mesh.operations.spec import Operation


@by_hand("upgrade")
def upgrade(app: App, operation: Operation, given: dict[str, Any]) -> int:
    """Ask, and say by the exit code whether all of it works together."""
    found = app.call(operation.name, given)
    code = int(any(member["problems"] for member in found["members"]))
    app.done(found, shown(found), code=code)
    return code
