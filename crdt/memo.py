"""`functools.lru_cache` for a pure function, whose signature mypy goes on checking."""

from collections.abc import Callable
from functools import lru_cache
from typing import Any, cast


def memoized[Function: Callable[..., Any]](size_max: int) -> Callable[[Function], Function]:
    """Return a decorator that keeps the results of the latest *size_max* different calls."""
    return cast("Callable[[Function], Function]", lru_cache(size_max))
