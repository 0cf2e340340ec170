"""
Text rendering of results: a module for each feature, a function for each operation.

For most commands, this is the only hand-written part.
"""

from __future__ import annotations

from collections.abc import Callable
from importlib import import_module
from typing import Any

from mesh.operations.spec import Operation
from mesh.operations.specs import FAMILIES


def renderer_of(operation: Operation) -> Callable[[Any], str]:
    """Return the function that renders the result of *operation*, or each item of its stream."""
    (feature,) = (family.feature for family in FAMILIES if operation in family.operations)
    module = import_module(f"cli.output.{feature}")
    # A trailing underscore avoids builtins and keywords, as in `list_`.
    found = getattr(module, operation.name, None) or getattr(module, f"{operation.name}_")
    assert callable(found)
    return found  # type: ignore[no-any-return] # the tests call every renderer
