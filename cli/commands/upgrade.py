"""`mesh upgrade --check`, with an exit code for scripts that upgrade many machines."""

from __future__ import annotations

from typing import Any

from cli.app import App
from cli.output.cluster import upgrade as shown
from cli.parsing.from_spec import handwritten
from mesh.operations.spec import Operation


@handwritten("upgrade")
def upgrade(app: App, operation: Operation, args: dict[str, Any]) -> int:
    """Print the software version of each node in the mesh; exit with 1 if any is incompatible."""
    found = app.call(operation.name, args)
    code = int(any(member["problems"] for member in found["members"]))
    app.done(found, shown(found), code=code)
    return code
