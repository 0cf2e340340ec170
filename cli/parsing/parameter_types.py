"""What several commands are given in one form: spans of seconds, and texts from files."""

from __future__ import annotations

import codecs
import math
from typing import Final, TextIO

import click

from mesh.core.errors import UsageError
from mesh.core.regions import region_name

#: Of one character in UTF-8, and in UTF-16 with its mark.
_CHARACTER_BYTES_MAX: Final = 4


class SecondsType(click.ParamType[float]):
    """A finite number of seconds, or of another *unit*, that is *least* or more."""

    name = "S"

    def __init__(self, least: float, unit: str = "seconds") -> None:
        self._least, self._unit = least, unit

    def convert(
        self, value: object, param: click.Parameter | None, ctx: click.Context | None
    ) -> float:
        try:
            seconds = float(str(value))
        except ValueError:
            seconds = math.nan
        if not (math.isfinite(seconds) and seconds >= self._least):
            expected = f"a number of {self._unit}, {self._least:g} or more"
            self.fail(f"{str(value)!r:.60} is not {expected}", param, ctx)
        return seconds


class PercentType(click.IntRange):
    """A whole number, with or without the sign `%`."""

    def convert(self, value: int, param: click.Parameter | None, ctx: click.Context | None) -> int:
        number = str(value).strip().removesuffix("%").rstrip()
        return super().convert(int(number) if number.isdecimal() else value, param, ctx)


class RegionType(click.ParamType[str]):
    """A region's name as everybody writes it."""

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
    What stands in *file*: UTF-8, or UTF-16 with its mark, as Windows saves text.

    Raises:
        UsageError: It is no text, or too long.
    """
    # Bytes, since the file's encoding has nothing to do with the locale.
    data = file.buffer.read(_CHARACTER_BYTES_MAX * (characters_max + 1))
    is_utf16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    try:
        # What is too long may end within a character.
        text = codecs.getincrementaldecoder("utf-16" if is_utf16 else "utf-8-sig")().decode(data)
    except UnicodeDecodeError:
        raise UsageError(f"{file.name} is not UTF-8", hint="give a file of plain text") from None
    if len(text) > characters_max:
        raise UsageError(
            f"{file.name} has more than {characters_max} characters", hint="give a shorter one"
        )
    return text.replace("\r\n", "\n")
