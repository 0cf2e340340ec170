"""
The last release, run from git history with the dependencies of this environment.

`ReleasedMachine` can replace `Machine` in any test that needs an old node or an old command:

    old, new = ReleasedMachine(tmp_path / "old"), Machine(tmp_path / "new")
"""

import atexit
import functools
import io
import os
import subprocess
import sys
import tempfile
import zipfile
from pathlib import Path

import pytest

from tests.cli.machine import ROOT, Machine

RELEASE = "0.1.0"
COMMIT = "0b651ebdf0ca1adee91a886254fa67758f9a65d0"


@functools.cache
def release_source() -> Path:
    """Export the release once per process. Skips the test if git does not have the commit."""
    git = ["git", "-C", str(ROOT)]
    try:
        subprocess.run([*git, "cat-file", "-e", COMMIT], capture_output=True, check=True)
    except (FileNotFoundError, subprocess.CalledProcessError):
        pytest.skip(f"needs git and a clone that contains commit {COMMIT[:7]}")
    exported = subprocess.check_output([*git, "archive", "--format=zip", "-0", COMMIT, ":!tests"])
    folder = tempfile.TemporaryDirectory(prefix="mesh-release-")
    atexit.register(folder.cleanup)
    with zipfile.ZipFile(io.BytesIO(exported)) as archive:
        archive.extractall(folder.name)
    return Path(folder.name)


def release_environment() -> dict[str, str]:
    """Variables that make Python import the release instead of the checkout."""
    return {
        "PYTHONPATH": str(release_source()),
        # Otherwise the working directory, usually the checkout, would come first.
        "PYTHONSAFEPATH": "1",
        "PYTHONDONTWRITEBYTECODE": "",
    }


def release_python(*arguments: object) -> str:
    """Run Python with the release's packages and return its output."""
    command = [sys.executable, *map(str, arguments)]
    return subprocess.check_output(command, env=os.environ | release_environment(), text=True)


class ReleasedMachine(Machine):
    """A machine whose commands, and any node that they start, run the release."""

    def __init__(self, home: Path) -> None:
        super().__init__(home)
        self._environment = release_environment()

    def run(self, *arguments, **options):
        return super().run(*arguments, **self._environment | options)
