"""The text of a file to import, and the remedy if the file has none."""

from __future__ import annotations

from typing import Final

from mesh.core.decoding import decode_text, encoding_of, last_line
from mesh.core.errors import UsageError

#: Files that are mistaken for an export, by their first bytes, and what to do instead.
_BINARY_FORMATS: Final = {
    b"PK\x03\x04": "a workbook or an archive: save the sheet as CSV first, or unpack it",
    b"SQLite format 3": "a database: export it first (for beads: bd export -o issues.jsonl)",
    b"\x1f\x8b": "compressed: gunzip it first",
    b"%PDF": "a PDF, not a list",
    b"\xd0\xcf\x11\xe0": "an old workbook or document: save the sheet as CSV first",
}
_SAVE: Final = 'save it as UTF-8 (in a spreadsheet, as "CSV UTF-8")'


def file_text(data: bytes, encoding: str | None = None) -> str:
    """
    Decode a file to import, which has *encoding* or else UTF-8, unless it has a byte order mark.

    Raises:
        UsageError: The file is not text in that encoding.
    """
    for magic, description in _BINARY_FORMATS.items():
        if data.startswith(magic):
            raise UsageError(f"cannot import the file; this is {description}")
    hint = f"correct that line, or {_SAVE}"
    # A byte order mark wins over the option.
    is_marked = bool(encoding_of(data, unmarked=""))
    if not is_marked:
        hint += "; if all of it has another encoding, name that, as in --encoding windows-1252"
    text = decode_text(data, "the file to import", unmarked=encoding or "utf-8", hint=hint)
    # UTF-16 without a mark is often valid UTF-8, with a zero beside each letter.
    if not is_marked and encoding is None and "\0" in text.rstrip("\0"):
        line = last_line(text[: text.index("\0")])
        raise UsageError(
            f"the file to import, line {line}: the text has a zero byte, so it may not be UTF-8",
            hint=f"{_SAVE}, or name its encoding, as in --encoding utf-16-le or --encoding utf-8",
        )
    return text
