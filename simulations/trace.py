"""
The trace of a run: one hash of every host's inputs, in order.

Runs with equal hashes behaved identically, because an engine is a function of its inputs, which
include the exact bytes that peers sent.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from struct import Struct
from typing import Final

from attrs import define, field

from mesh.core.inputs import Input, Received

_PREFIX: Final = Struct("<QIH")


@define
class Trace:
    """A running hash of all hosts' inputs, which shows if two runs were identical."""

    inputs: int = 0
    _hash: hashlib.blake2b = field(factory=lambda: hashlib.blake2b(digest_size=16))

    def note(self, at_us: int, host: int, inputs: Sequence[Input]) -> None:
        """Hash one batch of a host."""
        update = self._hash.update
        self.inputs += len(inputs)
        for item in inputs:
            if type(item) is Received:
                update(_PREFIX.pack(at_us, item.link, host))
                update(item.data)
            else:
                update(_PREFIX.pack(at_us, 0, host))
                # Inputs are frozen values of bytes, numbers and text, so their repr is complete.
                update(repr(item).encode())

    def event(self, at_us: int, host: int, what: str) -> None:
        """Add an event that affected a host from outside its engine to the run's hash."""
        self._hash.update(_PREFIX.pack(at_us, 1, host))
        self._hash.update(what.encode())

    def hexdigest(self) -> str:
        """The hash so far, 32 hex digits."""
        return self._hash.hexdigest()
