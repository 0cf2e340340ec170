"""
The JSON documents of a file, with line numbers: JSON lines, an array, or indented objects.

The encoding is UTF-8, UTF-16 or UTF-32, with or without a byte order mark. A malformed document is
reported, and reading continues with the next.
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

# A raw tab or newline in a string is invalid JSON, but no reason to lose the string.
_DECODER: Final = json.JSONDecoder(strict=False)
#: The start of a file that cannot be read by lines: an array, an indented object, or CR line ends.
_MULTILINE_START: Final = re.compile(rb"\s*(\[|\{[ \t\r]*(\n|$)|[^\r\n]*\}\r[^\n])")
_HEAD_BYTES: Final = 4_096
_BLANK: Final = codecs.BOM_UTF8 + b" \t\r"
_SEPARATORS: Final = re.compile(r"[\s,\[\]\ufeff]*")
_NOT_UTF8: Final = re.compile("[\udc80-\udcff]+")
_SURROGATE: Final = re.compile(r"\\u[dD][89a-fA-F]")
#: Files that are mistaken for an export, by their first bytes, and what to do instead.
_BINARY_FORMATS: Final = {
    b"SQLite format 3": "a database: export it first (bd export -o issues.jsonl)",
    b"\x1f\x8b": "compressed: gunzip it first",
    b"PK\x03\x04": "an archive: unpack it first",
}


@frozen
class Document:
    """
    A JSON object read from an import file, with the line on which it starts.

    If it could not be parsed, `reason` explains why and there is no content.
    """

    line: int
    content: Any = None
    reason: str = ""
    warnings: tuple[str, ...] = ()


def read_documents(source: bytes | Iterable[bytes]) -> Iterator[Document]:
    """
    Yield the JSON objects of an import file in order; an array yields each of its elements.

    Args:
        source: The whole file, or chunks of any size, such as a file opened in binary mode.
    """
    chunks = _in_utf8(iter((source,) if isinstance(source, bytes) else source))
    head, chunks = _peek(chunks, _HEAD_BYTES)
    for magic, reason in _BINARY_FORMATS.items():
        if head.startswith(magic):
            yield Document(1, reason=reason)
            return
    if _MULTILINE_START.match(head.removeprefix(codecs.BOM_UTF8)[:_HEAD_BYTES]):
        yield from _read_multiline(b"".join(chunks))
        return
    for number, line in _lines(chunks):
        if line is None:
            yield Document(number, reason=f"longer than {LINE_BYTES_MAX} bytes")
        elif line.strip(_BLANK):
            yield from _read_line(number, line)


def _peek(chunks: Iterator[bytes], size: int) -> tuple[bytes, Iterator[bytes]]:
    """Return at least the first *size* bytes of *chunks*, and an iterator over all the data."""
    head = b""
    while len(head) < size and (chunk := next(chunks, None)) is not None:
        head += chunk
    return head, chain((head,), chunks)


def _in_utf8(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Yield the text in *chunks* as UTF-8, transcoding it if it is in UTF-16 or UTF-32."""
    head, chunks = _peek(chunks, 4)
    encoding = json.detect_encoding(head)
    if encoding.startswith("utf-8") or head.startswith(tuple(_BINARY_FORMATS)):
        yield from chunks
        return
    decoder = codecs.getincrementaldecoder(encoding)(errors="replace")
    for chunk in chunks:
        yield decoder.decode(chunk).encode()
    yield decoder.decode(b"", final=True).encode()


def _lines(chunks: Iterable[bytes]) -> Iterator[tuple[int, bytes | None]]:
    """Split *chunks* into (line number, line); the line is None if it exceeds the size limit."""
    number = 1
    pending = b""
    too_long = False
    for chunk in chunks:
        start = 0
        while (end := chunk.find(b"\n", start)) >= 0:
            fits = not too_long and len(pending) + end - start <= LINE_BYTES_MAX
            yield number, pending + chunk[start:end] if fits else None
            number = number + 1
            pending = b""
            too_long = False
            start = end + 1
        if too_long or len(pending) + len(chunk) - start > LINE_BYTES_MAX:
            pending = b""
            too_long = True
        else:
            pending += chunk[start:]
    if pending or too_long:
        yield number, None if too_long else pending


def _read_line(number: int, data: bytes) -> Iterator[Document]:
    text, warnings = _text(data)
    try:
        value = _without_surrogates(_DECODER.decode(text.strip()), text)
    except (ValueError, RecursionError) as error:
        yield Document(number, reason=f"not JSON: {error}")
        return
    yield from _unwrap(number, value, warnings)


def _read_multiline(data: bytes) -> Iterator[Document]:
    """Parse JSON objects that may span lines, either in an array or one after another."""
    text, warnings = _text(data)
    offset = 0
    line = 1
    counted = 0
    count = 0
    while True:
        separators = _SEPARATORS.match(text, offset)
        assert separators is not None, "the pattern matches the empty string"
        offset = separators.end()
        if offset == len(text):
            if not count and "".join(text.split()) != "[]":
                yield Document(1, reason="not JSON: the array is not closed")
            return
        count += 1
        line = line + text.count("\n", counted, offset)
        counted = offset
        try:
            value, end = _DECODER.raw_decode(text, offset)
            value = _without_surrogates(value, text[offset:end])
        except (ValueError, RecursionError) as error:
            yield Document(line, reason=f"not JSON: {error}")
            # Resume at the next object with the same indentation.
            indent = text[text.rfind("\n", 0, offset) + 1 : offset]
            following = re.compile(rf"^{re.escape(indent)}\{{", re.MULTILINE).search(
                text, offset + 1
            )
            if following is None:
                return
            end = following.start()
        else:
            yield from _unwrap(line, value, warnings)
            warnings = ()
        offset = end


def _unwrap(line: int, value: Any, warnings: tuple[str, ...]) -> Iterator[Document]:
    """Yield each issue in a parsed JSON value: an object, an array, or `{"issues": [...]}`."""
    if isinstance(value, dict) and "id" not in value and isinstance(value.get("issues"), list):
        value = value["issues"]
    for item in value if isinstance(value, list) else (value,):
        if isinstance(item, dict):
            yield Document(line, item, warnings=warnings)
        else:
            yield Document(line, reason=f"not an object but {type(item).__name__}")


def _text(data: bytes) -> tuple[str, tuple[str, ...]]:
    """
    Decode *data* as UTF-8, and return the text with a warning if any bytes were invalid.

    Invalid bytes are read as Windows-1252, so one damaged byte costs one character.
    """
    text = data.decode("utf-8-sig", "surrogateescape")
    bad = _NOT_UTF8.findall(text)
    if not bad:
        return text, ()
    places = f"{len(bad)} {'place is' if len(bad) == 1 else 'places are'}"
    sample = _from_windows("".join(bad))[:20]
    text = _NOT_UTF8.sub(lambda match: _from_windows(match[0]), text)
    return text, (f"{places} not UTF-8, read as Windows-1252: {sample}",)


def _from_windows(escaped: str) -> str:
    return escaped.encode("ascii", "surrogateescape").decode("cp1252", "replace")


def _without_surrogates(value: Any, text: str) -> Any:
    """Replace unpaired UTF-16 surrogates in parsed JSON, because UTF-8 cannot encode them."""
    if not _SURROGATE.search(text):
        return value
    encoded = json.dumps(value, ensure_ascii=False).encode("utf-16-le", "surrogatepass")
    return json.loads(encoded.decode("utf-16-le", "replace"), strict=False)
