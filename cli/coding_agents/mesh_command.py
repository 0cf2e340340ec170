"""The command line with which hooks and settings files call `mesh`."""

from __future__ import annotations

import shlex
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cli.app import App


def mesh_command(app: App) -> str:
    """
    Return the shell-quoted command that runs `mesh`, with `--home` if that was set.

    It is the bare name if that is on the PATH, and otherwise this script's path.
    """
    script = Path(sys.argv[0]).absolute()
    is_found = shutil.which("mesh") is not None or script.name != "mesh"
    call = "mesh" if is_found else shlex.quote(str(script))
    return f"{call} --home {shlex.quote(str(app.home.path))}" if app.has_explicit_home else call
