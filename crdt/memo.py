"""`functools.lru_cache` for a pure function, whose signature mypy goes on checking."""

from collections.abc import Callable
from functools import lru_cache
from typing import Any, TypeVar, cast

_Function = TypeVar("_Function", bound=Callable[..., Any])


def memoized(size_max: int) -> Callable[[_Function], _Function]:
    """Return a decorator that keeps the results of the latest *size_max* different calls."""
    return cast("Callable[[_Function], _Function]", lru_cache(size_max))
