"""`mesh export`: all that there is, on standard output."""

from __future__ import annotations

import sys
from typing import Any, Final

from cli.app import App, printable
from cli.parsing.from_spec import by_hand
from mesh.operations.spec import Operation

#: A hundred thousand Worknodes take a minute.
EXPORT_S_MAX: Final = 3_600.0


@by_hand("export")
def export(app: App, operation: Operation, given: dict[str, Any]) -> int:
    if app.is_json:
        app.done(app.call(operation.name, given, timeout_s=EXPORT_S_MAX))
        return 0
    is_seen = sys.stdout.isatty()

    def told(part: dict[str, Any]) -> None:
        # A file gets what was written, a terminal nothing that steers it.
        app.raw(printable(part["text"]) if is_seen else part["text"])

    app.call(operation.name, given, timeout_s=EXPORT_S_MAX, told=told)
    return 0
