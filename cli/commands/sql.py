"""`mesh sql`: run a query, or save the tables to a file."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from cli.app import App
from cli.output.query import sql as render
from cli.parsing.from_spec import handwritten
from mesh.operations.spec import Operation

#: Copying a large tree takes a while.
SQL_S_MAX: Final = 600.0


@handwritten("sql")
def sql(app: App, operation: Operation, args: dict[str, Any]) -> int:
    if "save" in args:
        # The node's working directory differs from the caller's.
        args["save"] = str(Path(args["save"]).expanduser().absolute())
    data = app.call(operation.name, args, timeout_s=SQL_S_MAX)
    app.done(data, render(data))
    return 0
