"""Keeps the garbage collector from scanning the loaded modules and collected tests repeatedly."""

import gc
from collections.abc import Generator

import pytest

#: Allocations between two collections; Python's default is 700. A guess, below that of a node.
ALLOCATIONS = 20_000


@pytest.hookimpl(wrapper=True)
def pytest_collection() -> Generator[None, object, object]:
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.set_threshold(ALLOCATIONS)
        gc.enable()
