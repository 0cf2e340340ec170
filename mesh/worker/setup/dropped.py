"""The additions that a trial run has dropped, which the clone's next set-up offers again."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Final

from mesh.storage.replacing import replace_file
from mesh.worker.git.clones.repository import Repository
from mesh.worker.project.file import Values
from mesh.worker.setup.omissions import Reason
from mesh.worker.setup.shell_lists import has_command
from mesh.worker.setup.survey import Addition, comparisons_last

FILE: Final = "dropped-steps.json"


def record(repository: Repository, dropped: Mapping[str, Reason]) -> None:
    path = repository.state / FILE
    if not dropped:
        path.unlink(missing_ok=True)
        return
    replace_file(path, json.dumps(dict(dropped)))


def recorded(repository: Repository) -> dict[str, Reason]:
    """Return the reasons by name. After damage, `mesh setup --left-out` still lists the steps."""
    with suppress(OSError, ValueError, AttributeError):
        stored = json.loads((repository.state / FILE).read_text())
        return {name: Reason(reason) for name, reason in stored.items()}
    return {}


def missing_from(values: Values, additions: Iterable[Addition]) -> list[Addition]:
    """Return the *additions* that the check of *values* does not spell out."""
    check = str(values.get("check", ""))
    return [it for it in additions if not all(has_command(check, c) for c in it.commands.check)]


def restored(values: Values, additions: Sequence[Addition]) -> Values:
    """Return the set-up command and the check of *values*, followed by those of *additions*."""
    setup = [command for addition in additions for command in addition.commands.setup]
    check = [command for addition in additions for command in addition.commands.check]
    own_setup = str(values.get("setup", ""))
    own_check = str(values.get("check", ""))
    scripts = {
        "setup": _appended(own_setup, (it for it in setup if not has_command(own_setup, it))),
        "check": _appended(own_check, comparisons_last(check)),
    }
    return {name: script for name, script in scripts.items() if script}


def _appended(script: str, commands: Iterable[str]) -> str:
    more = " && ".join(dict.fromkeys(commands))
    if not (script and more):
        return script or more
    # A person's script may change the folder, end the shell, or end in a comment.
    if re.search(r"[\n;#|]|(?<!\()\b(cd|pushd|exit|exec)\b", script):
        return f"(\n{script}\n) && {more}"
    return f"{script} && {more}"
