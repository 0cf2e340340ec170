"""`mesh export` and `mesh sql`, which can both write out the whole tree."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import Any, Final

from cli.app import App
from cli.output.query import sql as render
from cli.parsing.from_spec import handwritten
from mesh.core.visible_text import printable
from mesh.operations.spec import Operation

#: Exporting 100,000 items takes about a minute.
EXPORT_S_MAX: Final = 3_600.0
#: Copying a large tree takes a while.
SQL_S_MAX: Final = 600.0


@handwritten("export")
def export(app: App, operation: Operation, args: dict[str, Any]) -> int:
    if app.is_json:
        app.done(app.call(operation.name, args, timeout_s=EXPORT_S_MAX))
        return 0
    is_terminal = sys.stdout.isatty()
    if not is_terminal and hasattr(sys.stdout, "reconfigure"):
        # The locale's encoding would replace the characters that it lacks.
        sys.stdout.reconfigure(encoding="utf-8", errors="replace")

    def write(part: dict[str, Any]) -> None:
        if "read" in part:
            app.progress(f"read {part['read']:,} of {part['count']:,} rows")
            return
        app.clear_progress()
        # A file gets the exact text; a terminal gets no control characters.
        app.raw(printable(part["text"]) if is_terminal else part["text"])

    app.call(operation.name, args, timeout_s=EXPORT_S_MAX, on_item=write)
    return 0


@handwritten("sql")
def sql(app: App, operation: Operation, args: dict[str, Any]) -> int:
    if "save" in args:
        # The node's working directory differs from the caller's.
        args["save"] = str(Path(args["save"]).expanduser().absolute())
    data = app.call(operation.name, args, timeout_s=SQL_S_MAX)
    app.done(data, render(data))
    return 0
