"""Lets `task.step` run a `@mesh.step` function as one step, rather than as a step in a step."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from types import FunctionType, MethodType
from typing import Any, Final
from weakref import WeakKeyDictionary

from crdt.classes import frozen


@frozen
class Once:
    """
    What `mesh.step(once=True)` has declared.

    Attributes:
        had_no_effect: Whether an error proves that the call has done nothing.
        pause_s: Takes such an error and the number of failed tries. Returns the pause before the
            next try, or None.
        has_result: Whether the function may return anything but None, by its annotation.
    """

    had_no_effect: Callable[[BaseException], bool]
    pause_s: Callable[[Any, int], float | None]
    has_result: Callable[[], bool]


class OnceName(str):  # noqa: SLOT000 - it has an attribute
    """
    The name of a `once` call.

    *former* has each whole object in place of its attribute, as in `pay {order}` for
    `pay {order.id}`. Tickets that 0.11.0 has stored may have such a name.
    """

    former = ""


#: For each `@mesh.step` function, its *body*: the function that its step calls. An attribute would
#: not do, since `functools.wraps` copies attributes to the wrappers of other decorators.
BODIES: Final[WeakKeyDictionary[Any, Callable[..., Any]]] = WeakKeyDictionary()
#: For each such body that runs at most once, its declaration.
ONCE: Final[WeakKeyDictionary[Any, Once]] = WeakKeyDictionary()


def body_of(function: Callable[..., Any]) -> Callable[..., Any]:
    """Return the body of a `@mesh.step` function or method, and any other function unchanged."""
    if isinstance(function, MethodType):
        body = body_of(function.__func__)
        return function if body is function.__func__ else MethodType(body, function.__self__)
    return BODIES.get(function, function) if isinstance(function, FunctionType) else function


def once_of(body: Callable[..., Any]) -> Once | None:
    """Return the declaration of a body that runs at most once, also as a method or a partial."""
    if isinstance(body, partial):
        return once_of(body.func)
    if isinstance(body, MethodType):
        return once_of(body.__func__)
    return ONCE.get(body) if isinstance(body, FunctionType) else None
