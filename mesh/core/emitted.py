"""
The two stored forms of a stream: the lines of a run's file, and the marks in its steps.

Each line is JSON. `[ID, NAME, VALUE]` is an item of the step with that id and name, and
`[ID, NAME]` withdraws that step's earlier items. The items outside any step have ids of their own.

A *mark* is stored with a step. It says that the items with its id *stand*, so that readers keep
them, and where they end in the run's file. A record has one mark for its step, and one for the
items outside steps before it. A later record can *withdraw* the items with an id again.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from typing import Final, NamedTuple

#: The JSON of one emitted value. A guess.
VALUE_BYTES_MAX: Final = 64 * 1024
#: Leaves room for a step's name, which has at most 200 characters of up to 12 bytes each.
LINE_BYTES_MAX: Final = VALUE_BYTES_MAX + 4 * 1024
#: How many of a result's strings a mark can name, and the resulting limit on a record's marks.
PIECES_MAX: Final = 100
MARKS_BYTES_MAX: Final = 1_024
ID_CHARACTERS: Final = 10
ID_PATTERN: Final = "[0-9a-fo][0-9a-f]{9}"
_OUTSIDE: Final = "o"
_WITHDRAWAL: Final = "-"
_NUMBER: Final = "[0-9]{1,18}"
_MARK: Final = re.compile(
    rf"({ID_PATTERN}):({_NUMBER})(?::t((?:,{_NUMBER})*)|:a([0-9a-f]*),({_NUMBER}))?"
)


class Place(NamedTuple):
    """A point in a handler: after the call with the id *call*, and *items* items outside steps."""

    call: str = ""
    items: int = 0


class Mark(NamedTuple):
    """
    The proof that some items stand.

    Attributes:
        end: The offset in the run's file at which the last of them ends.
        pieces: For a model's reply: which strings of the step's result make up the emitted text.
        place: For items outside steps: how far a later run repeats them.
    """

    id: str
    end: int
    pieces: tuple[int, ...] | None = None
    place: Place | None = None

    def text(self) -> str:
        text = f"{self.id}:{self.end}"
        if self.place is not None:
            return f"{text}:a{self.place.call},{self.place.items}"
        if self.pieces is not None:
            return f"{text}:t{''.join(f',{it}' for it in self.pieces)}"
        return text


def marks_in(text: str) -> list[Mark]:
    """Return the marks of a record. A peer can have stored any text, so skip what is malformed."""
    marks = []
    for word in text.split():
        if (found := _MARK.fullmatch(word)) is not None:
            name, end, pieces, call, items = found.groups()
            numbers = None if pieces is None else tuple(map(int, pieces.split(",")[1:]))
            place = None if items is None else Place(call, int(items))
            marks.append(Mark(name, int(end), numbers, place))
    return marks


def withdrawal(name: str) -> str:
    """Return the word among a record's marks that withdraws the items with the id *name*."""
    return _WITHDRAWAL + name


def withdrawn_in(text: str) -> list[str]:
    """Return the ids of the items that a record's marks withdraw."""
    return [word[1:] for word in text.split() if word.startswith(_WITHDRAWAL)]


def place_in(text: str) -> Place | None:
    """Return the place of a record's mark for the items outside steps, if it has such a mark."""
    return next((it.place for it in marks_in(text) if it.place is not None), None)


def step_id(key: str) -> str:
    return key[:ID_CHARACTERS]


def outside_id(run: str, offset: int) -> str:
    """Return the id of the items outside steps that begin at *offset* in the run of that name."""
    import hashlib  # noqa: PLC0415 - slow to import, and every command loads this module

    digest = hashlib.blake2b(f"{run} {offset}".encode()).hexdigest()
    return (_OUTSIDE + digest)[:ID_CHARACTERS]


def is_outside(name: str) -> bool:
    """Whether the items with the id *name* belong to no step."""
    return name.startswith(_OUTSIDE)


def pieces_of(reply: str, result: str) -> tuple[int, ...]:
    """
    Return the numbers of the strings in the JSON *result* that make up *reply*; empty if none do.

    Each framework stores a reply in a form of its own. These numbers let a node find the text
    without knowing that form, and without a second copy in the log.
    """
    strings = list(_strings_in(json.loads(result)))
    pieces: list[int] = []
    at = 0
    while at < len(reply):
        fitting = [n for n, it in enumerate(strings) if it and reply.startswith(it, at)]
        if not fitting or len(pieces) == PIECES_MAX:
            return ()
        pieces.append(max(fitting, key=lambda number: len(strings[number])))
        at += len(strings[pieces[-1]])
    return tuple(pieces)


def stand_in(mark: Mark, result: str) -> object:
    """Return what replaces the items of *mark*, given the JSON of the record that has it."""
    if mark.place is not None:
        return None
    try:
        value = json.loads(result)
        if mark.pieces is None:
            return value
        strings = list(_strings_in(value))
        return "".join(strings[number] for number in mark.pieces)
    except ValueError, IndexError, RecursionError:  # A redaction can have changed the record.
        return None


def _strings_in(value: object) -> Iterator[str]:
    if isinstance(value, str):
        yield value
    elif isinstance(value, list | dict):
        for member in value.values() if isinstance(value, dict) else value:
            yield from _strings_in(member)
