"""
The optional access log: one JSON line for each operation that a caller asks for, reads included.

Writes are already in the signed log, but reads leave no other trace. Only the items that a call
names are recorded, never its texts.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from mesh.node.trials import is_trial
from mesh.observe.logs import LOG_BYTES_MAX
from mesh.worknode.syntax.text import iso

if TYPE_CHECKING:
    from mesh.operations.context import Context

_ITEM_ARGUMENTS: Final = ("node", "under", "on", "file")
_ITEM_CHARACTERS_MAX: Final = 200


class AccessLog:
    """The file `access.log` of a running node. It is rotated like the node's own log."""

    def __init__(self, home: Path) -> None:
        self._path = home / "access.log"

    def record(self, context: Context, operation: str, arguments: Mapping[str, Any]) -> None:
        """Append one API call to the access log. A full disk does not fail the call."""
        items = {name: arguments[name] for name in _ITEM_ARGUMENTS if arguments.get(name)}
        line = {
            "at": iso(context.node.now().wall_ms),
            "operation": operation,
            "token": context.token and context.token.name,
            "session": context.session or None,
            **{name: str(item)[:_ITEM_CHARACTERS_MAX] for name, item in items.items()},
        }
        with suppress(OSError):
            self._path.touch(0o600)
            with self._path.open("a", encoding="utf-8") as file:
                file.write(json.dumps(line) + "\n")
                if file.tell() > LOG_BYTES_MAX:
                    self._path.replace(self._path.with_suffix(".log.1"))


def log_access(context: Context, operation: str, arguments: Mapping[str, Any]) -> None:
    """Record an API call in the access log, if the node keeps one."""
    if (log := context.services.find(AccessLog)) is not None and not is_trial():
        log.record(context, operation, arguments)
