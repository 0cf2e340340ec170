"""
Other people's data, which is not in the repository. `MESH_TEST_DATA` names its folder.

- `vectors/noise_xx_snow.json`: the published Noise vectors of https://github.com/mcginty/snow.
- `tracker/small.jsonl` and `tracker/medium.jsonl`: real exports of beads.
- `claude-flow/`: stores of Claude Flow.
"""

import os
from pathlib import Path

import pytest

VARIABLE = "MESH_TEST_DATA"


def find(name: str) -> Path | None:
    """Return the file or folder *name* below the folder that `VARIABLE` names, if it exists."""
    folder = os.environ.get(VARIABLE)
    if folder and Path(folder, name).exists():
        return Path(folder, name).absolute()
    return None


def require(name: str) -> Path:
    """Return the file or folder *name*, or skip the test."""
    if (path := find(name)) is None:
        pytest.skip(f"needs {name} in the folder that {VARIABLE} names")
    return path
