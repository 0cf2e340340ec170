"""Warnings for toolchains of which a confined command would silently get another version."""

from __future__ import annotations

import shlex
import shutil
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Final

from mesh.worker.sandbox.installations import is_system
from mesh.worker.sandbox.layout import Layout
from mesh.worker.sandbox.toolchains import TOOLCHAINS
from mesh.worker.shell import Shell

_ASK_S_MAX: Final = 30
_MARK: Final = "mesh-version:"


def differences(folder: Path) -> list[str]:
    """Return a warning for each program that has another version in the current confinement."""
    layout = Layout.of(folder := folder.resolve())
    top = layout.top if layout else folder
    checkouts = layout.checkouts() if layout else [top]
    commands = [command for row in TOOLCHAINS for command in row.programs]
    commands = [command for command in commands if _is_managed(command.split()[0], checkouts)]
    if not commands:
        return []
    # A task can write a checkout's files, and a version manager runs what those name.
    folder = min(checkout for checkout in checkouts if top.is_relative_to(checkout)).parent
    steps = (f'echo "{_MARK}$({c} 2>&1 | grep -v "^Picked up" | head -n 1)"' for c in commands)
    script = f"cd {shlex.quote(str(folder))}; {'; '.join(steps)}"
    try:
        outside = subprocess.check_output(  # noqa: S603 - the table's commands
            ("/bin/sh", "-c", script), stdin=subprocess.DEVNULL, timeout=_ASK_S_MAX
        ).decode(errors="replace")
    except OSError, subprocess.SubprocessError:
        return []
    with closing(Shell(_ASK_S_MAX)) as shell:
        answers = (_answers(outside), _answers(shell.run(script, top, gives_verdict=False).output))
    return [
        f"`{command}` prints {theirs!r:.120} in the sandbox, but {ours!r:.120} outside; choose the "
        "version in a file of the repository, or show what chooses it: git config --add "
        "mesh.allowRead PATH"
        for command, ours, theirs in zip(commands, *answers, strict=False)
        if ours != theirs and any(map(str.isdigit, ours))
    ]


def _answers(output: str) -> list[str]:
    return [line.removeprefix(_MARK) for line in output.splitlines() if line.startswith(_MARK)]


def _is_managed(name: str, checkouts: list[Path]) -> bool:
    """Whether the program is neither the system's, nor in a checkout, where a task can edit it."""
    if (found := shutil.which(name)) is None:
        return False
    path = Path(found).absolute()
    names = (path.parent.resolve(), path.resolve())
    is_editable = any(real.is_relative_to(checkout) for real in names for checkout in checkouts)
    return not is_editable and not all(map(is_system, names))
