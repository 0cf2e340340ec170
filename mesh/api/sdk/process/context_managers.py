"""
A `contextmanager` for the blocks through which a program's own errors pass.

`contextlib.contextmanager` assigns the error's `__traceback__`. An error that is a frozen dataclass
refuses that, so the program would get a `FrozenInstanceError` in place of its error.
"""

from __future__ import annotations

from collections.abc import Callable, Generator, Iterator
from contextlib import AbstractContextManager
from functools import wraps
from types import TracebackType
from typing import cast


class _Block[T]:
    def __init__(self, generator: Generator[T]) -> None:
        self._generator = generator

    def __enter__(self) -> T:
        return next(self._generator)

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool:
        if error is None:
            next(self._generator, None)
            return False
        try:
            self._generator.throw(error)
        except StopIteration:
            return True
        except BaseException as raised:
            # A generator turns a StopIteration that passes through it into a RuntimeError.
            is_converted = isinstance(error, StopIteration) and raised.__cause__ is error
            if raised is not error and not is_converted:
                raise
            BaseException.with_traceback(error, trace)
            return False
        raise AssertionError("the generator has yielded twice")


def contextmanager[**P, T](
    function: Callable[P, Iterator[T]],
) -> Callable[P, AbstractContextManager[T]]:
    @wraps(function)
    def block(*args: P.args, **kwargs: P.kwargs) -> AbstractContextManager[T]:
        return _Block(cast("Generator[T]", function(*args, **kwargs)))

    return block
