"""Click types for addresses."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import click

from mesh.core.address_forms import Address, read_listen, read_loopback, read_peer


class ReaderType[T](click.ParamType[T]):
    """A click type for a function that reads a value, or raises ValueError."""

    def __init__(self, name: str, read: Callable[[object], T]) -> None:
        self.name = name
        self._read = read

    def convert(self, value: object, param: click.Parameter | None, ctx: click.Context | None) -> T:
        try:
            return self._read(value)
        except ValueError as error:
            self.fail(str(error), param, ctx)


def _read_http(value: object) -> tuple[Address, ...]:
    """Read the value of `--http`: a loopback address, or `none` to disable HTTP."""
    return () if value == "none" else (read_loopback(value),)


LISTEN: Final = ReaderType("HOST:PORT", read_listen)
PEER: Final = ReaderType("HOST:PORT", read_peer)
HTTP: Final = ReaderType("HOST:PORT", _read_http)
