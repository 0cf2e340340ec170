"""The reason for a failure: the end of a command's output, and what similar reasons share."""

import re
from typing import Final

_GAP: Final = " … "
# A word that was cut may be part of a secret, which masking would no longer recognize.
_FIRST_WORD: Final = re.compile(r"\S{0,1024}\s")
#: A compiler or a database ends its error by pointing into the line that it quotes.
_POINTER: Final = re.compile(r"[\s|~^-]*")
_ERROR: Final = re.compile(r"(?i)error|fatal")
_ERROR_LINES_MAX: Final = 6
#: As pytest, unittest and Node.js, Jest, Go and Rust print it.
_ASSERTION: Final = re.compile(
    r"E {3,}\S|FAILED \S+ - |AssertionError\b|expect\(.*\)\.|\w+_test\.go:\d+: |assertion .*failed"
)
#: What differs between failures of one cause: quoted text, and words with digits other than a
#: status code.
_DETAILS: Final = re.compile(r"""'[^']*'|"[^"]*"|\b(?![45]\d\d\b)\w*\d\w*""")


def telling_line(text: str) -> str:
    """Return the last line of *text*; if that only points at a place, the error above it."""
    lines = text.strip().rsplit("\n", _ERROR_LINES_MAX)[-_ERROR_LINES_MAX:]
    if not _POINTER.fullmatch(lines[-1]):
        return lines[-1]
    worded = [line for line in lines if not _POINTER.fullmatch(line)]
    return (list(filter(_ERROR.search, worded)) or worded or lines)[-1]


def assertion_line(text: str) -> str | None:
    """Return the first line of *text* in which a test runner says what it expected, if any."""
    lines = (line.strip() for line in text.splitlines())
    return next((line for line in lines if _ASSERTION.match(line)), None)


def failure_line(text: str) -> str:
    """Return the failed assertion in *text*, which a runner's summary follows, or else its end."""
    return assertion_line(text) or telling_line(text)


def last_lines(text: str, size: int) -> str:
    """
    Return at most *size* characters from the end of *text*, starting at a line's beginning.

    A line that is too long keeps its beginning and its end, unless whole lines fill half the room.
    """
    text = text.strip()
    if len(text) <= size:
        return text
    cut = len(text) - size
    start = text.find("\n", cut - 1) + 1
    if start and len(text) - start >= size // 2:
        return text[start:].lstrip("\n")
    half = max(0, size - len(_GAP)) // 2
    begin = text.rfind("\n", 0, cut) + 1
    head = text[begin : begin + half]
    if words := re.match(r"(?s).*\S(?=\s)", text[begin : begin + half + 1]):
        head = words[0]
    end = text[len(text) - half :]
    return f"{head}{_GAP}{without_first_word(end)}"[:size]


def without_first_word(text: str) -> str:
    """Drop the first word of text whose beginning was cut off."""
    word = _FIRST_WORD.match(text)
    return text[word.end() :] if word else text


def without_details(message: str) -> str:
    """Return what all the messages with the same cause as *message* have in common."""
    return _DETAILS.sub("", message)
