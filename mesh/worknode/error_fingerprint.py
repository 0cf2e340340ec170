"""
When two error messages are the same error: what of them is left when the place is taken away.

Of a long log the line that tells most counts, and not one by which `make` or a linker says that
something else has failed. Of that line folders, numbers, addresses and hashes do not count, since
they differ from machine to machine; the name of a missing file does. Everything is linear in the
length of the text, and depends on nothing else, so that all machines say the same.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from itertools import takewhile
from math import sqrt
from typing import Final

#: What is looked at of a message: so much from its end.
#: The error is usually at the end of a log.
TEXT_CHARACTERS_MAX: Final = 64 * 1024
#: Words that one message is known by.
#: The line that describes an error is short.
WORDS_MAX: Final = 64
#: From here on two messages are the same error, and what mended the one is offered for the other.
SAME: Final = 0.85
#: From here on they are worth a look. Both are guesses, held to examples by the tests.
ALIKE: Final = 0.5

_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
_WORD: Final = re.compile(r"\w+")
#: `main.c:12:5`, `Main.java(12)`, `main.c:(.text+0xa)`: a place in what stands before.
_PLACE: Final = re.compile(r"[:(][\d.]")
_IN_PATHS: Final = frozenset("./\\")
#: What is in these lasts no longer than a command.
_TEMPORARY: Final = ("/tmp/", "/var/folders/")  # noqa: S108 - read in messages, nothing is there
_HASH: Final = re.compile(r"(?=[a-f]*\d)[0-9a-f]{7,}")
#: Not in the middle of a word: `libthiserror.rlib` is none.
_STRONG: Final = re.compile(r"(?<![A-Za-z])(?i:error|exception|panic|fatal)|Error|Exception")
_WEAK: Final = re.compile(
    r"fail|cannot|can't|could not|undefined|denied|not found|unable|refused|invalid|missing",
    re.IGNORECASE,
)
#: How often something has failed, but not what.
_COUNT: Final = re.compile(r"(?:^|found |with )\d+ errors?\b|^exit code \d+$", re.IGNORECASE)
#: That something else has failed, which said why.
_SECOND_HAND: Final = re.compile(
    r"exit(?:ed)? (?:with|code|status)|\] error \d+$|previous errors?\b|build failed|"
    r"execution failed for|compilation failed|npm (?:error|err!) (?:code|path|command) ",
    re.IGNORECASE,
)
#: What pytest shows of an error, and what javac says below a message that names nothing.
_SHOWN: Final = re.compile(r"E {3,}(.+)")
_ABOUT: Final = re.compile(r"symbol:\s")
#: Lines that are looked at for what a message is about.
_ABOUT_LINES: Final = 4
# fmt: off
_COMMON: Final = frozenset({
    "a", "an", "and", "assert", "assertionerror", "at", "be", "by", "could", "error", "failed",
    "fatal", "file", "for", "from", "has", "in", "is", "it", "line", "no", "not", "of", "on", "or",
    "the", "this", "to", "was", "with",
})
# fmt: on
_QUOTES: Final = frozenset("'\"`‘“")
_OPENING: Final = "([{:,'\"`‘“"


def headline(text: str) -> str:
    """The line of *text* that says what went wrong, with the next where it names nothing itself."""
    every = [line.strip() for line in _COLOUR.sub("", text[-TEXT_CHARACTERS_MAX:]).splitlines()]
    lines = [line for line in every if line and (":" in line or not _COUNT.search(line))]
    if not lines:
        return next(filter(None, every), "")
    shown = next(filter(None, map(_SHOWN.match, lines)), None)
    return shown[1] if shown else _with_what_it_is_about(lines, _telling(lines))


def _telling(lines: list[str]) -> str:
    """That of *lines* which says what went wrong."""
    first_hand = [line for line in lines if not _SECOND_HAND.search(line)]
    # Python tells the error last, compilers tell the first one first.
    place = -1 if any(line.startswith("Traceback (") for line in lines) else 0
    for telling, some in ((_STRONG, first_hand), (_WEAK, first_hand), (_STRONG, lines)):
        if found := [line for line in some if telling.search(line)]:
            return found[place]
    return lines[0]


def _with_what_it_is_about(lines: list[str], line: str) -> str:
    number = lines.index(line) + 1
    below = lines[number : number + _ABOUT_LINES]
    about = below[:1] if line.endswith(":") else filter(_ABOUT.match, below)
    return " ".join([line, *about])


def words_of(text: str) -> dict[str, float]:
    """The words by which the error in *text* is known, each with its weight."""
    found: dict[str, float] = {}
    for token in _message(headline(text).split()):
        named = token.lstrip(_OPENING)
        is_quoted = not _QUOTES.isdisjoint(token[: len(token) - len(named)])
        is_path = "/" in named or "\\" in named
        for word in _WORD.findall(_without_place(named)):
            if not word[0].isdigit() and not _HASH.fullmatch(word) and len(found) < WORDS_MAX:
                found[word.lower()] = 1.0 if is_path else _weight(word, is_quoted=is_quoted)
    return found


def _message(tokens: list[str]) -> list[str]:
    """*tokens* without the files before them, as in `b.o: b.c:7: undefined reference`."""
    files = takewhile(lambda token: token[-1] == ":" and not _IN_PATHS.isdisjoint(token), tokens)
    return tokens[len(list(files)) :]


def _without_place(token: str) -> str:
    """What of a word of a message tells: of a path the file's name, of a line in a file nothing."""
    path = token.replace("\\", "/")
    place = _PLACE.search(path)
    if (place and not _IN_PATHS.isdisjoint(path[: place.start()])) or "://" in path:
        return ""
    if path.startswith(_TEMPORARY):
        return ""
    # A header is known by `openssl/ssl.h`, wherever it was looked for.
    is_absolute = path.startswith(("/", "~")) or path[1:3] == ":/"
    return path.rpartition("/")[2] if is_absolute else path


def _weight(word: str, *, is_quoted: bool) -> float:
    if word.lower() in _COMMON:
        return 0.2
    # `E0308`, `ENOENT`, `ValueError`, or a name that the message is about.
    is_code = any(c.isdigit() for c in word) or not word[1:].islower()
    return 2.0 if (is_code and len(word) > 2) or is_quoted else 1.0


def likeness(one: Mapping[str, float], other: Mapping[str, float]) -> float:
    """From 0, nothing in common, to 1, the same."""
    both = sum(weight for word, weight in one.items() if word in other)
    whole = sqrt(sum(one.values()) * sum(other.values()))
    found = min(both / whole, 1.0) if whole else 0.0
    # Two that say no more than that something was wrong may be anything.
    return found if is_telling(one) and is_telling(other) else min(found, ALIKE)


def is_telling(words: Mapping[str, float]) -> bool:
    """Whether an error can be known again by these words."""
    return any(weight >= 1 for weight in words.values())
