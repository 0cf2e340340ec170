"""
The JSON documents of a file, with their lines: one a line, an array of them, or printed at length.

The encoding is found out as JSON's own rule has it (UTF-8, 16 or 32, with or without a mark).
What is not understood is a row with its reason; the others go on.
"""

from __future__ import annotations

import codecs
import json
import re
from collections.abc import Iterable, Iterator
from itertools import chain
from typing import Any, Final

from crdt.classes import frozen

#: A longer line is left out, and never held in memory whole.
LINE_BYTES_MAX: Final = 1024 * 1024

# A tab or an end of line as it stands in a text is no good JSON, and no reason to lose the text.
_DECODER: Final = json.JSONDecoder(strict=False)
#: How a file begins that is to be read whole: an array, an object over several lines, or lines that
#: end as they did on old Macs.
_WHOLE: Final = re.compile(rb"\s*(\[|\{[ \t\r]*(\n|$)|[^\r\n]*\}\r[^\n])")
_HEAD_BYTES: Final = 4_096
_BLANK: Final = codecs.BOM_UTF8 + b" \t\r"
_BETWEEN: Final = re.compile(r"[\s,\[\]\ufeff]*")
_NOT_UTF8: Final = re.compile("[\udc80-\udcff]+")
_SURROGATE: Final = re.compile(r"\\u[dD][89a-fA-F]")
#: Files that people take for an export, by their first bytes, and what to give instead.
_OTHERS: Final = {
    b"SQLite format 3": "a database: export it first (bd export -o issues.jsonl)",
    b"\x1f\x8b": "compressed: gunzip it first",
    b"PK\x03\x04": "an archive: unpack it first",
}


@frozen
class Document:
    """One document and the line on which it begins; with a *reason*, why there is none."""

    line: int
    found: Any = None
    reason: str = ""
    warnings: tuple[str, ...] = ()


def read_documents(source: bytes | Iterable[bytes]) -> Iterator[Document]:
    """
    All documents of a file, in order; the items of an array each by itself.

    Args:
        source: The whole file, or pieces of it of any size, such as a file opened in binary mode.
    """
    pieces = _in_utf8(iter((source,) if isinstance(source, bytes) else source))
    head, pieces = _begin(pieces, _HEAD_BYTES)
    for magic, what in _OTHERS.items():
        if head.startswith(magic):
            yield Document(1, reason=what)
            return
    if _WHOLE.match(head.removeprefix(codecs.BOM_UTF8)[:_HEAD_BYTES]):
        yield from _read_whole(b"".join(pieces))
        return
    for number, line in _lines(pieces):
        if line is None:
            yield Document(number, reason=f"longer than {LINE_BYTES_MAX} bytes")
        elif line.strip(_BLANK):
            yield from _read_line(number, line)


def _begin(pieces: Iterator[bytes], size: int) -> tuple[bytes, Iterator[bytes]]:
    """The first *size* bytes or more, and all pieces with them."""
    head = b""
    while len(head) < size and (piece := next(pieces, None)) is not None:
        head += piece
    return head, chain((head,), pieces)


def _in_utf8(pieces: Iterator[bytes]) -> Iterator[bytes]:
    """The same text in UTF-8, if it is marked as, or looks like, another Unicode encoding."""
    head, pieces = _begin(pieces, 4)
    encoding = json.detect_encoding(head)
    if encoding.startswith("utf-8") or head.startswith(tuple(_OTHERS)):
        yield from pieces
        return
    decoder = codecs.getincrementaldecoder(encoding)(errors="replace")
    for piece in pieces:
        yield decoder.decode(piece).encode()
    yield decoder.decode(b"", final=True).encode()


def _lines(pieces: Iterable[bytes]) -> Iterator[tuple[int, bytes | None]]:
    """Lines with their numbers from 1 on; None for one that is too long."""
    number, kept, too_long = 1, b"", False
    for piece in pieces:
        start = 0
        while (end := piece.find(b"\n", start)) >= 0:
            fits = not too_long and len(kept) + end - start <= LINE_BYTES_MAX
            yield number, kept + piece[start:end] if fits else None
            number, kept, too_long, start = number + 1, b"", False, end + 1
        if too_long or len(kept) + len(piece) - start > LINE_BYTES_MAX:
            kept, too_long = b"", True
        else:
            kept += piece[start:]
    if kept or too_long:
        yield number, None if too_long else kept


def _read_line(number: int, data: bytes) -> Iterator[Document]:
    text, warnings = _text(data)
    try:
        found = _whole_text(_DECODER.decode(text.strip()), text)
    except (ValueError, RecursionError) as error:
        yield Document(number, reason=f"not JSON: {error}")
        return
    yield from _each(number, found, warnings)


def _read_whole(data: bytes) -> Iterator[Document]:
    """Documents with white space or commas between them, in an array or not."""
    text, warnings = _text(data)
    at, line, counted, count = 0, 1, 0, 0
    while True:
        between = _BETWEEN.match(text, at)
        assert between is not None, "it matches nothing, too"
        at = between.end()
        if at == len(text):
            if not count and "".join(text.split()) != "[]":
                yield Document(1, reason="not JSON: an array that does not end")
            return
        count += 1
        line, counted = line + text.count("\n", counted, at), at
        try:
            found, end = _DECODER.raw_decode(text, at)
            found = _whole_text(found, text[at:end])
        except (ValueError, RecursionError) as error:
            yield Document(line, reason=f"not JSON: {error}")
            # Go on with the next one that begins like this one.
            indent = text[text.rfind("\n", 0, at) + 1 : at]
            following = re.compile(rf"^{re.escape(indent)}\{{", re.MULTILINE).search(text, at + 1)
            if following is None:
                return
            end = following.start()
        else:
            yield from _each(line, found, warnings)
            warnings = ()
        at = end


def _each(line: int, found: Any, warnings: tuple[str, ...]) -> Iterator[Document]:
    """A document; of an array, or of an object that only holds an array of issues, its items."""
    if isinstance(found, dict) and "id" not in found and isinstance(found.get("issues"), list):
        found = found["issues"]
    for item in found if isinstance(found, list) else (found,):
        if isinstance(item, dict):
            yield Document(line, item, warnings=warnings)
        else:
            yield Document(line, reason=f"not an object but {type(item).__name__}")


def _text(data: bytes) -> tuple[str, tuple[str, ...]]:
    """
    The text of some bytes, and what is to be said about it.

    What is not UTF-8 is read as Windows-1252, which is what old files are in; a byte that was
    damaged costs one character so.
    """
    text = data.decode("utf-8-sig", "surrogateescape")
    bad = _NOT_UTF8.findall(text)
    if not bad:
        return text, ()
    places = f"{len(bad)} {'place is' if len(bad) == 1 else 'places are'}"
    shown = _from_windows("".join(bad))[:20]
    text = _NOT_UTF8.sub(lambda found: _from_windows(found[0]), text)
    return text, (f"{places} not UTF-8, read as Windows-1252: {shown}",)


def _from_windows(escaped: str) -> str:
    return escaped.encode("ascii", "surrogateescape").decode("cp1252", "replace")


def _whole_text(found: Any, text: str) -> Any:
    """*found* without halves of surrogate pairs: JSON can spell them, and nobody write them."""
    if not _SURROGATE.search(text):
        return found
    spelled = json.dumps(found, ensure_ascii=False).encode("utf-16-le", "surrogatepass")
    return json.loads(spelled.decode("utf-16-le", "replace"), strict=False)
