"""
JSON values that share their beginnings, so that a growing conversation is stored once.

A short value stands for itself. A long list, dictionary or text is a chain of *cells*. Each cell
holds one member, and is named by the digest of that member and of the cell before it. So a list
that has grown needs cells only for its new members, wherever the shorter list has been seen before:
in the previous checkpoint, in a node's writes or in a subgraph.

With differences from the previous checkpoint alone, storage would still grow with the square of the
turns.
"""

from __future__ import annotations

import base64
import hashlib
import json
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import chain
from typing import Any, Final

#: Either a short value, wrapped as `[value]`, or the name of a long value's last cell.
type Packed = list[Any] | str
#: New cells as they are stored: the name of the cell before them, and then their members.
type Chain = list[Any]

#: A value whose JSON has at most this length is stored inline, and not in cells. A guess.
_SHORT_CHARACTERS_MAX: Final = 100
#: A long text is cut into pieces of this size. If it grows, only its last piece is stored again. A
#: guess.
_PIECE_CHARACTERS: Final = 1_000
#: The names that stand in for the predecessor of a chain's first cell. They give the value's type.
_LIST: Final = "list"
_DICTIONARY: Final = "dictionary"
_TEXT: Final = "text"


class Cells:
    """The cells of one conversation."""

    def __init__(self) -> None:
        #: For each cell's name, the name before it and its member.
        self._cells: dict[str, tuple[str, Packed]] = {}
        #: The long values that have been packed, by the digest of their JSON.
        self._packed: dict[str, str] = {}

    def pack(self, value: Any, new: list[Chain]) -> Packed:
        """Return the packed form of *value*, and append any newly created cells to *new*."""
        text = json.dumps(value)
        if len(text) <= _SHORT_CHARACTERS_MAX or not isinstance(value, list | dict | str):
            return [value]
        digest = _digest(text)
        if digest not in self._packed:
            self._packed[digest] = self._link(*self._members(value, new), new)
        return self._packed[digest]

    @contextmanager
    def on_trial(self) -> Iterator[None]:
        """Forget the cells that are created in this block."""
        cells_before = len(self._cells)
        packed_before = len(self._packed)
        try:
            yield
        finally:
            while len(self._cells) > cells_before:
                self._cells.popitem()
            while len(self._packed) > packed_before:
                self._packed.popitem()

    def _members(self, value: Any, new: list[Chain]) -> tuple[str, list[Packed]]:
        if isinstance(value, str):
            starts = range(0, len(value), _PIECE_CHARACTERS)
            return _TEXT, [[value[start : start + _PIECE_CHARACTERS]] for start in starts]
        if isinstance(value, dict):
            return _DICTIONARY, [self.pack(it, new) for it in chain.from_iterable(value.items())]
        return _LIST, [self.pack(it, new) for it in value]

    def _link(self, name: str, members: list[Packed], new: list[Chain]) -> str:
        """Return the name of the last cell of *members*, which follow the cell *name*."""
        lacking: Chain = []
        for member in members:
            following = _digest(name + json.dumps(member))
            if following not in self._cells:
                self._cells[following] = (name, member)
                if not lacking:
                    # A chain begins with the name of the cell before it.
                    lacking.append(name)
                lacking.append(member)
            name = following
        if lacking:
            new.append(lacking)
        return name

    def add(self, stored: list[Chain]) -> None:
        """Add the cells that `pack` has listed in an earlier run."""
        for name, *members in stored:
            self._link(name, members, [])

    def unpack(self, packed: Packed) -> Any:
        """Return the value that *packed* stands for. Raises KeyError if a cell is lacking."""
        if not isinstance(packed, str):
            return packed[0]
        name = packed
        members = []
        while name not in {_LIST, _DICTIONARY, _TEXT}:
            name, member = self._cells[name]
            members.append(self.unpack(member))
        members.reverse()
        if name == _TEXT:
            return "".join(members)
        if name == _DICTIONARY:
            return dict(zip(members[::2], members[1::2], strict=True))
        return members


def _digest(text: str) -> str:
    return base64.b64encode(hashlib.blake2b(text.encode(), digest_size=12).digest()).decode()
