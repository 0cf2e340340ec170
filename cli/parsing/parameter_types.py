"""Shared parameter types, and reading text from a file."""

from __future__ import annotations

import math
from typing import Final, TextIO

import click

from mesh.core.decoding import decode_text
from mesh.core.errors import UsageError
from mesh.core.regions import region_name

#: The most bytes that a character takes in UTF-8 or UTF-16.
_CHARACTER_BYTES_MAX: Final = 4


class SecondsType(click.ParamType[float]):
    """A click type for a finite number of seconds, or of another *unit*, at least *minimum*."""

    name = "S"

    def __init__(self, minimum: float, unit: str = "seconds") -> None:
        self._minimum = minimum
        self._unit = unit

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        try:
            seconds = float(str(value))
        except ValueError:
            seconds = math.nan
        if not (math.isfinite(seconds) and seconds >= self._minimum):
            expected = f"a number of {self._unit}, {self._minimum:g} or more"
            self.fail(f"{str(value)!r:.60} is not {expected}", param, ctx)
        return seconds


class PercentType(click.IntRange):
    """A click type for a percentage: a whole number, with or without `%`."""

    def convert(self, value: int, param: click.Parameter | None, ctx: click.Context | None) -> int:
        number = str(value).strip().removesuffix("%").rstrip()
        return super().convert(int(number) if number.isdecimal() else value, param, ctx)


class RegionType(click.ParamType[str]):
    """A click type that validates and normalizes a region, such as us-east."""

    name = "NAME"

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> str:
        try:
            return region_name(str(value))
        except UsageError as error:
            self.fail(f"{error.message}: {error.hint}", param, ctx)


def read_text(file: TextIO, *, characters_max: int) -> str:
    """
    Read *file* as UTF-8, or as its byte order mark says.

    Raises:
        UsageError: It is not text, or is too long.
    """
    # Read bytes: the file's encoding is independent of the locale.
    bytes_max = _CHARACTER_BYTES_MAX * (characters_max + 1)
    data = file.buffer.read(bytes_max + 1)
    # An overlong file may be cut within a character, so it is not decoded.
    if len(data) > bytes_max or len(text := decode_text(data, file.name)) > characters_max:
        raise UsageError(
            f"{file.name} has more than {characters_max} characters", hint="use a shorter file"
        )
    return text.replace("\r\n", "\n")
