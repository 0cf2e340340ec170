"""Decoding and cleaning of the text of a list."""

from __future__ import annotations

import codecs
import re
from typing import Final

from mesh.core.errors import UsageError
from mesh.worknode.fuzzy_match import composed

_BINARY_FORMATS: Final = {
    b"PK\x03\x04": "a workbook or an archive: save the sheet as CSV first",
    b"SQLite format 3": "a database, not a list",
    b"\x1f\x8b": "compressed: gunzip it first",
    b"%PDF": "a PDF, not a list",
    b"\xd0\xcf\x11\xe0": "an old workbook or document: save the sheet as CSV first",
}
_BYTE_ORDER_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8-sig"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_INVISIBLE: Final = re.compile("[\0\u200b\u2060\ufeff\u00ad]")
#: A whole file in one code fence, as copied from a chat.
_FENCED: Final = re.compile(r"\s*```\w*\n(.*)\n```\s*", re.DOTALL)


def decoded(data: bytes) -> str:
    """
    Decode a file to import as UTF-8, UTF-16 or Windows-1252, and normalize line endings.

    Raises:
        UsageError: The file has a known binary format.
    """
    for magic, description in _BINARY_FORMATS.items():
        if data.startswith(magic):
            raise UsageError(f"cannot import the file; this is {description}")
    encoding = next((name for bom, name in _BYTE_ORDER_MARKS if data.startswith(bom)), "")
    # In UTF-16 every second byte of Latin text is zero.
    if not encoding and data[:200].count(b"\0") > len(data[:200]) // 4:
        encoding = "utf-16-le" if data[1:2] == b"\0" else "utf-16-be"
    try:
        text = data.decode(encoding or "utf-8")
    except UnicodeDecodeError:
        text = data.decode("cp1252", errors="replace")
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    fenced = _FENCED.fullmatch(text)
    return fenced[1] if fenced and "\n```" not in fenced[1] else text


def clean(text: str) -> str:
    """Remove invisible characters and surrounding space."""
    return composed(_INVISIBLE.sub("", text).replace("\u00a0", " ").replace("\u202f", " ")).strip()
