"""How other programs call this command: for hooks and settings that are written down."""

from __future__ import annotations

import shlex
import shutil
import sys
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cli.app import App


def mesh_command(app: App) -> str:
    """By its name where the shell finds it, with the home that was named, ready for a shell."""
    script = Path(sys.argv[0]).absolute()
    is_found = shutil.which("mesh") is not None or script.name != "mesh"
    call = "mesh" if is_found else shlex.quote(str(script))
    return f"{call} --home {shlex.quote(str(app.home.path))}" if app.is_home_named else call
