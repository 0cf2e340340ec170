"""Lets `task.step` make one step of a function of `mesh.step`, rather than a step in a step."""

from __future__ import annotations

from collections.abc import Callable
from types import FunctionType, MethodType
from typing import Any, Final
from weakref import WeakKeyDictionary

#: For each function of `mesh.step`, what its step calls. An attribute would not do, since
#: `functools.wraps` copies attributes to the wrappers of other decorators.
BODIES: Final[WeakKeyDictionary[Any, Callable[..., Any]]] = WeakKeyDictionary()


def body_of(function: Callable[..., Any]) -> Callable[..., Any]:
    """Return the body of a declared step, also as a method; any other function is its own."""
    if isinstance(function, MethodType):
        body = body_of(function.__func__)
        return function if body is function.__func__ else MethodType(body, function.__self__)
    return BODIES.get(function, function) if isinstance(function, FunctionType) else function
