"""
The JSON documents of a file, with line numbers: JSON lines, an array, or indented objects.

A malformed document is reported, and reading continues with the next.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Any, Final

from crdt.classes import frozen

#: A longer line is left out.
LINE_BYTES_MAX: Final = 1024 * 1024

# A raw tab or newline in a string is invalid JSON, but no reason to lose the string.
_DECODER: Final = json.JSONDecoder(strict=False)
#: The start of a file that cannot be read by lines: an array, an indented object, or CR line ends.
_MULTILINE_START: Final = re.compile(r"\s*(\[|\{[ \t\r]*(\n|$)|[^\r\n]*\}\r[^\n])")
_HEAD_CHARACTERS: Final = 4_096
_SEPARATORS: Final = re.compile(r"[\s,\[\]\ufeff]*")
_SURROGATE: Final = re.compile(r"\\u[dD][89a-fA-F]")


@frozen
class Document:
    """
    A JSON object read from an import file, with the line on which it starts.

    If it could not be parsed, `reason` explains why and there is no content.
    """

    line: int
    content: Any = None
    reason: str = ""


def read_documents(text: str) -> Iterator[Document]:
    """Yield the JSON objects of an import file in order; an array yields each of its elements."""
    if _MULTILINE_START.match(text[:_HEAD_CHARACTERS]):
        yield from _read_multiline(text)
        return
    for number, line in enumerate(text.split("\n"), 1):
        if len(line.encode()) > LINE_BYTES_MAX:
            yield Document(number, reason=f"longer than {LINE_BYTES_MAX} bytes")
        # Files that were joined have a byte order mark in the middle.
        elif content := line.removeprefix("\ufeff").strip():
            yield from _read_line(number, content)


def _read_line(number: int, text: str) -> Iterator[Document]:
    try:
        value = _without_surrogates(_DECODER.decode(text), text)
    except (ValueError, RecursionError) as error:
        yield Document(number, reason=f"not JSON: {error}")
        return
    yield from _unwrap(number, value)


def _read_multiline(text: str) -> Iterator[Document]:
    """Parse JSON objects that may span lines, either in an array or one after another."""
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
            yield from _unwrap(line, value)
        offset = end


def _unwrap(line: int, value: Any) -> Iterator[Document]:
    """Yield each issue in a parsed JSON value: an object, an array, or `{"issues": [...]}`."""
    if isinstance(value, dict) and "id" not in value and isinstance(value.get("issues"), list):
        value = value["issues"]
    for item in value if isinstance(value, list) else (value,):
        if isinstance(item, dict):
            yield Document(line, item)
        else:
            yield Document(line, reason=f"not an object but {type(item).__name__}")


def _without_surrogates(value: Any, text: str) -> Any:
    """Replace unpaired UTF-16 surrogates in parsed JSON, because UTF-8 cannot encode them."""
    if not _SURROGATE.search(text):
        return value
    encoded = json.dumps(value, ensure_ascii=False).encode("utf-16-le", "surrogatepass")
    return json.loads(encoded.decode("utf-16-le", "replace"), strict=False)
