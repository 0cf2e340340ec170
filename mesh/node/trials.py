"""
Trials: running an operation up to its first write, to learn whether it would be refused.

Within `trial`, `Node.submit` checks its writes as usual, and then raises `WouldWrite` in place of
applying them. Code with another effect before its first write asks `is_trial`.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from crdt.classes import define


class WouldWrite(BaseException):
    """A trial has reached a write that the node would accept. No handler may catch this."""


@define
class _Trial:
    #: A task that was started during the trial keeps its context, and must be able to write later.
    is_over: bool = False


_current: ContextVar[_Trial | None] = ContextVar("trial", default=None)


def is_trial() -> bool:
    current = _current.get()
    return current is not None and not current.is_over


@contextmanager
def trial() -> Iterator[None]:
    current = _Trial()
    with _current.set(current):
        try:
            yield
        finally:
            current.is_over = True
