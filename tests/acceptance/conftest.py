"""Fixtures for networks and machines, which are removed after each test, even a failed one."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import cache
from pathlib import Path

import pytest

from tests.acceptance import netns
from tests.acceptance.internet import Internet
from tests.acceptance.machine import Machine

Networks = Callable[[Sequence[str]], list[netns.Host]]
Machines = Callable[[str], Machine]


@cache
def _skip_reason() -> str:
    return netns.skip_reason()


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Networks]:
    """Return a factory for hosts with the given names on one switch."""
    if _skip_reason():
        pytest.skip(_skip_reason())
    lan = netns.Lan(tmp_path)
    try:
        yield lan.build
    finally:
        lan.clean()


@pytest.fixture
def internet(tmp_path: Path) -> Iterator[Internet]:
    """Return a public network, to which a test adds machines behind NAT or a proxy."""
    if _skip_reason():
        pytest.skip(_skip_reason())
    with Internet(tmp_path) as built:
        yield built


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machines]:
    """Return a factory for homes on this machine, whose nodes connect over loopback."""
    machines: list[Machine] = []

    def make(name: str) -> Machine:
        machines.append(Machine(name, tmp_path / name))
        return machines[-1]

    try:
        yield make
    finally:
        for created in machines:
            created.kill()
