"""Finding the programs that users name."""

from __future__ import annotations

import shutil
from pathlib import Path

from mesh.core.errors import NotFound


def find_program(name: str) -> str:
    """
    Return the path of the program that a shell would run for *name*.

    Raises:
        NotFound: It does not exist or is not executable.
    """
    path = shutil.which(name)
    if path is not None:
        return path
    if not Path(name).is_file():
        raise NotFound(
            f"the command {name!r:.200} was not found",
            hint="pass its full path, or add its folder to $PATH",
        )
    if "/" not in name and shutil.which(f"./{name}"):
        raise NotFound(
            f"the command {name!r:.200} is not in $PATH",
            hint=f"to run the file in this folder, use ./{name}",
        )
    raise NotFound(f"{name!r:.200} is not executable", hint="make it executable with `chmod +x`")
