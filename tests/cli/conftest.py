"""Machines whose processes do not outlive the test."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.cli.machine import LOOPBACK_ONLY, Machine


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Callable[[str], Machine]]:
    with ExitStack() as stack:

        def make(name: str) -> Machine:
            created = Machine(tmp_path / name)
            stack.callback(created.end)
            return created

        yield make


@pytest.fixture(scope="session")
def fresh(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """An unused home of a new mesh, for tests to copy."""
    created = Machine(tmp_path_factory.mktemp("fresh") / "one")
    created.ok("init", "--name", "acme")
    return created.home


@pytest.fixture
def founded(machine: Callable[[str], Machine], fresh: Path) -> Machine:
    """A mesh whose only node is stopped."""
    created = machine("one")
    shutil.copytree(fresh, created.home)
    return created


@pytest.fixture
def running(founded: Machine) -> Machine:
    """A mesh whose only node is running."""
    founded.ok("up", *LOOPBACK_ONLY)
    return founded
