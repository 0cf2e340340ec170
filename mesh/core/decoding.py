"""
Turning a file's bytes into text.

A byte order mark decides. Otherwise the text is UTF-8, unless the user names its encoding. Nothing
is guessed, because a wrong guess garbles text without any error.
"""

from __future__ import annotations

import codecs
import re
from typing import Final

from mesh.core.errors import UsageError

#: UTF-32 comes first, since one of its marks begins with one of UTF-16.
_MARKS: Final = {
    "utf-32": (codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE),
    "utf-16": (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE),
    "utf-8-sig": (codecs.BOM_UTF8,),
}


def encoding_of(data: bytes, unmarked: str = "utf-8") -> str:
    """Return the encoding that the byte order mark of *data* names, and else *unmarked*."""
    return next((name for name, marks in _MARKS.items() if data.startswith(marks)), unmarked)


def decode_text(
    data: bytes, origin: str, *, unmarked: str = "utf-8", hint: str = "save the file as UTF-8"
) -> str:
    """
    Return the text in *data*, which errors call *origin*.

    Raises:
        UsageError: The data is not in its encoding, and the message gives the line; or there is no
            encoding called *unmarked*.
    """
    encoding = encoding_of(data, unmarked)
    try:
        return data.decode(encoding)
    except UnicodeDecodeError as error:
        before = error.object[: error.start].decode(encoding, "replace")
        name = encoding.removesuffix("-sig").upper()
        raise UsageError(
            f"{origin}, line {last_line(before)}: the text is not {name}", hint=hint
        ) from None
    except LookupError, ValueError:
        raise UsageError(
            f"{encoding!r:.40} is not an encoding of text",
            hint="use a name such as windows-1252, shift_jis or utf-16-le",
        ) from None


def last_line(text: str) -> int:
    """Return the number of the line on which *text* ends."""
    return len(re.findall(r"\r\n?|\n", text)) + 1
