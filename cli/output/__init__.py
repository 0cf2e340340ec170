"""
Answers as text for people: for each family of operations a module, in it a function for each.

It is the only part of a command that is written by hand.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any

from mesh.operations.spec import Operation
from mesh.operations.specs import FAMILIES


def renderer_of(operation: Operation) -> Callable[[Any], str]:
    """The function that turns data of *operation* into text: of a stream, each of its items."""
    (family,) = (family.name for family in FAMILIES if operation in family.operations)
    module = import_module(f"cli.output.{family}")
    # `list` is Python's own.
    found = getattr(module, operation.name, None) or getattr(module, f"{operation.name}_")
    assert callable(found)
    return found  # type: ignore[no-any-return] # the tests call each
