"""
Parallel workers import only the files that have tests for the run.

Each worker of xdist collects all tests for itself. With `--collect-once`, one process does that
first. It also compiles the files, which the workers would otherwise do side by side.
"""

from __future__ import annotations

import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

_FILES = pytest.StashKey[set[str]]()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--collect-once", action="store_true", help="Before the workers start.")
    parser.addoption("--list-files", type=Path, help="Write the selected tests' files to this one.")


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_setupnodes(config: pytest.Config) -> None:
    if not config.getoption("collect_once"):
        return
    with tempfile.NamedTemporaryFile("r") as listing:
        options = ["-n0", "--collect-only", "-qq", f"--list-files={listing.name}"]
        command = [sys.executable, "-m", "pytest", *config.invocation_params.args, *options]
        # After an error, the workers collect everything, and report it.
        if subprocess.run(command, capture_output=True, check=False).returncode == 0:
            config.stash[_FILES] = set(listing.read().splitlines())


@pytest.hookimpl(optionalhook=True)
def pytest_configure_node(node) -> None:
    node.workerinput["files"] = node.config.stash.get(_FILES, None)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    files = getattr(config, "workerinput", {}).get("files")
    if files and collection_path.match("test_*.py") and str(collection_path) not in files:
        return True
    return None


def pytest_collection_finish(session: pytest.Session) -> None:
    if path := session.config.getoption("list_files"):
        path.write_text("\n".join({str(item.path) for item in session.items}))
