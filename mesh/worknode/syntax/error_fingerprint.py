"""
Error fingerprints: deciding whether two messages describe the same error.

From a long log, the most informative line is chosen, and not one in which `make` or a linker
reports that something else failed. Folders, numbers, addresses and hashes are dropped from it,
since they differ between machines; the name of a missing file is kept. All of this is linear in the
text's length and deterministic, so every machine computes the same fingerprint.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from itertools import takewhile
from math import sqrt
from typing import Final

#: Only this much of a message's end is read. The error is usually at the end of a log.
TEXT_CHARACTERS_MAX: Final = 64 * 1024
#: Words in one fingerprint. The line that describes an error is short.
WORDS_MAX: Final = 64
#: The similarity from which two messages are the same error, and share their fixes.
SAME: Final = 0.85
#: The similarity from which a message is a search result. Both are guesses, checked by examples.
SIMILAR: Final = 0.5

_COLOUR: Final = re.compile(r"\x1b\[[0-9;]*[A-Za-z]")
_WORD: Final = re.compile(r"\w+")
#: `main.c:12:5`, `Main.java(12)`, `main.c:(.text+0xa)`: a location in a file.
_LOCATION: Final = re.compile(r"[:(][\d.]")
_IN_PATHS: Final = frozenset("./\\")
#: Files in these folders last no longer than one command.
_TEMPORARY: Final = ("/tmp/", "/var/folders/")  # noqa: S108 - read in messages, nothing is there
_HASH: Final = re.compile(r"(?=[a-f]*\d)[0-9a-f]{7,}")
#: Not within a word, as in `libthiserror.rlib`.
_STRONG: Final = re.compile(r"(?<![A-Za-z])(?i:error|exception|panic|fatal)|Error|Exception")
_WEAK: Final = re.compile(
    r"fail|cannot|can't|could not|undefined|denied|not found|unable|refused|invalid|missing",
    re.IGNORECASE,
)
#: A count of failures, which does not say what failed.
_COUNT: Final = re.compile(r"(?:^|found |with )\d+ errors?\b|^exit code \d+$", re.IGNORECASE)
#: A report that another program failed, which has printed the reason itself.
_INDIRECT: Final = re.compile(
    r"exit(?:ed)? (?:with|code|status)|\] error \d+$|previous errors?\b|build failed|"
    r"execution failed for|compilation failed|npm (?:error|err!) (?:code|path|command) ",
    re.IGNORECASE,
)
#: The error lines of pytest, and the details that javac prints below a vague message.
_PYTEST_ERROR: Final = re.compile(r"E {3,}(.+)")
_JAVAC_DETAIL: Final = re.compile(r"symbol:\s")
#: Lines that are searched for the subject of a message.
_DETAIL_LINES: Final = 4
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
    """
    Return the line of a program's output that best describes the error.

    A following line is appended if it has the details, as after a line that ends in a colon.
    """
    all_lines = [line.strip() for line in _COLOUR.sub("", text[-TEXT_CHARACTERS_MAX:]).splitlines()]
    lines = [line for line in all_lines if line and (":" in line or not _COUNT.search(line))]
    if not lines:
        return next(filter(None, all_lines), "")
    pytest_line = next(filter(None, map(_PYTEST_ERROR.match, lines)), None)
    return pytest_line[1] if pytest_line else _with_detail(lines, _most_informative(lines))


def _most_informative(lines: list[str]) -> str:
    """Return the line of a program's output that most directly states the error."""
    direct = [line for line in lines if not _INDIRECT.search(line)]
    # Python prints the error last; compilers print the first error first.
    index = -1 if any(line.startswith("Traceback (") for line in lines) else 0
    for pattern, candidates in ((_STRONG, direct), (_WEAK, direct), (_STRONG, lines)):
        if matches := [line for line in candidates if pattern.search(line)]:
            return matches[index]
    return lines[0]


def _with_detail(lines: list[str], line: str) -> str:
    number = lines.index(line) + 1
    following = lines[number : number + _DETAIL_LINES]
    detail = following[:1] if line.endswith(":") else filter(_JAVAC_DETAIL.match, following)
    return " ".join([line, *detail])


def fingerprint_of(text: str) -> dict[str, float]:
    """Return the fingerprint of the error in *text*: its words, each with a weight."""
    weights: dict[str, float] = {}
    for token in _message(headline(text).split()):
        stripped = token.lstrip(_OPENING)
        is_quoted = not _QUOTES.isdisjoint(token[: len(token) - len(stripped)])
        is_path = "/" in stripped or "\\" in stripped
        for word in _WORD.findall(_without_location(stripped)):
            if not word[0].isdigit() and not _HASH.fullmatch(word) and len(weights) < WORDS_MAX:
                weights[word.lower()] = 1.0 if is_path else _weight(word, is_quoted=is_quoted)
    return weights


def _message(tokens: list[str]) -> list[str]:
    """Drop the file names that precede an error message, as in `b.o: b.c:7: undefined symbol`."""
    files = takewhile(lambda token: token[-1] == ":" and not _IN_PATHS.isdisjoint(token), tokens)
    return tokens[len(list(files)) :]


def _without_location(token: str) -> str:
    """
    Strip machine-specific parts from one word of an error message.

    An absolute path is reduced to its file name. Source locations, URLs and temporary files give
    "".
    """
    path = token.replace("\\", "/")
    location = _LOCATION.search(path)
    if (location and not _IN_PATHS.isdisjoint(path[: location.start()])) or "://" in path:
        return ""
    if path.startswith(_TEMPORARY):
        return ""
    # A header is known as `openssl/ssl.h`, wherever it was searched for.
    is_absolute = path.startswith(("/", "~")) or path[1:3] == ":/"
    return path.rpartition("/")[2] if is_absolute else path


def _weight(word: str, *, is_quoted: bool) -> float:
    if word.lower() in _COMMON:
        return 0.2
    # `E0308`, `ENOENT`, `ValueError`, or a name that the message is about.
    is_code = any(c.isdigit() for c in word) or not word[1:].islower()
    return 2.0 if (is_code and len(word) > 2) or is_quoted else 1.0


def fingerprint_similarity(first: Mapping[str, float], second: Mapping[str, float]) -> float:
    """Return the similarity of two error messages from 0 to 1, given their weighted words."""
    shared = sum(weight for word, weight in first.items() if word in second)
    norm = sqrt(sum(first.values()) * sum(second.values()))
    similarity = min(shared / norm, 1.0) if norm else 0.0
    # Two messages that only say that something went wrong could be about anything.
    return similarity if is_specific(first) and is_specific(second) else min(similarity, SIMILAR)


def is_specific(words: Mapping[str, float]) -> bool:
    """Return whether an error's weighted words include more than generic ones like "failed"."""
    return any(weight >= 1 for weight in words.values())
