"""`mesh spawn` and `mesh logs`: what this command adds to the operations."""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Any, Final

from cli import interrupts
from cli.app import App
from cli.output.processes import spawn as shown
from cli.parsing.from_spec import by_hand
from cli.worker.programs import find_program
from mesh.core.errors import UsageError
from mesh.operations.spec import Operation

#: How often a log that is followed is looked at.
_FOLLOW_S: Final = 0.3
#: What a program needs to find its way about; all else is named by --env.
_PASSED: Final = frozenset(
    ["HOME", "LANG", "LANGUAGE", "LOGNAME", "PATH", "SHELL", "TERM", "TMPDIR", "TZ", "USER"]
)
_PASSED_PREFIXES: Final = ("LC_", "XDG_")


@by_hand("spawn")
def spawn(app: App, operation: Operation, given: dict[str, Any]) -> int:
    """Find the program as the caller would, and say where he is."""
    program, *words = given["command"]
    given["command"] = [str(Path(find_program(program)).absolute()), *words]
    given["folder"] = str(Path.cwd())
    own = (name for name in os.environ if name in _PASSED or name.startswith(_PASSED_PREFIXES))
    given["env"] = [f"{name}={os.environ[name]}" for name in own] + [
        each if "=" in each else f"{each}={_own(each)}" for each in given.get("env", ())
    ]
    data = app.call(operation.name, given)
    app.done(data, shown(data))
    return 0


def _own(name: str) -> str:
    if name not in os.environ:
        raise UsageError(f"you have no variable {name!r:.80}", hint="write NAME=VALUE")
    return os.environ[name]


@by_hand("logs")
def logs(app: App, operation: Operation, given: dict[str, Any]) -> int:
    """Show what has been written and, if it is wanted, what comes."""
    is_followed = given.pop("follow", False)
    found = app.call(operation.name, given)
    if not is_followed:
        app.done(found, found["text"].rstrip("\n"))
        return 0
    with interrupts.ending(0):
        while True:
            if found["text"]:
                app.line(found, found["text"].rstrip("\n"))
            if found["over"]:
                return 0
            if not found["text"]:
                time.sleep(_FOLLOW_S)
            position = {"after": found["place"], "attempt": found.get("attempt")}
            found = app.call(operation.name, {**given, **position})
