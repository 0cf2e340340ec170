"""A file of a node's open alerts, so that the node can still end them after a restart."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path
from typing import Final

from attrs import astuple

from mesh.features.monitoring.alerts import Problem, Subject

FILE: Final = "open-alerts.json"
#: The checks that had another name until 0.11.0.
_RENAMED: Final = {"landing": "tasks"}


def read_open_alerts(home: Path) -> dict[Subject, Problem]:
    """Return what `write_open_alerts` has stored. A missing or damaged file holds no alert."""
    problems = {}
    with suppress(OSError, ValueError, TypeError):
        for row in json.loads((home / FILE).read_bytes()):
            match row:
                case [str(check), str(subject), str(found), str(remedy), bool(told), str(topic), _]:
                    problems[_RENAMED.get(check, check), subject] = Problem(
                        subject, found, remedy, told, topic
                    )
    return problems


def write_open_alerts(home: Path, problems: dict[Subject, Problem]) -> None:
    """Store the *problems*, if the disk allows it. An alert must not wait for a full disk."""
    rows = [[check, *astuple(problem)] for (check, _), problem in problems.items()]
    with suppress(OSError):
        if rows:
            (home / FILE).write_text(json.dumps(rows), encoding="utf-8")
        else:
            (home / FILE).unlink(missing_ok=True)
