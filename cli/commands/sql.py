"""`mesh sql`: one question, or a file for other tools."""

from __future__ import annotations

from pathlib import Path
from typing import Any, Final

from cli.app import App
from cli.output.queries import sql as render
from cli.parsing.from_spec import by_hand
from mesh.operations.spec import Operation

#: To copy a large tree takes a while.
SQL_S_MAX: Final = 600.0


@by_hand("sql")
def sql(app: App, operation: Operation, given: dict[str, Any]) -> int:
    if "save" in given:
        # The node runs in another folder than the one in which this was typed.
        given["save"] = str(Path(given["save"]).expanduser().absolute())
    data = app.call(operation.name, given, timeout_s=SQL_S_MAX)
    app.done(data, render(data))
    return 0
