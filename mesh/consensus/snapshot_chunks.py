"""A leader's snapshot on its way: pieces follow each other, and are put together here."""

from __future__ import annotations

from attrs import evolve

from mesh.consensus.effects import Install
from mesh.consensus.log import Snapshot


class Pieces:
    """One snapshot of one leader, as far as it has come."""

    __slots__ = ("_of", "_state")

    def __init__(self) -> None:
        self._of = (0, 0)
        self._state = bytearray()

    def add(self, piece: Install) -> tuple[int, Snapshot | None]:
        """How many bytes are here with this piece, and the snapshot if they are all."""
        # Two leaders may write the same state in other bytes.
        of = piece.term, piece.snapshot.index
        if of != self._of:
            self._of, self._state = of, bytearray()
        if piece.offset != len(self._state):
            return len(self._state), None
        self._state += piece.snapshot.state
        here = len(self._state)
        if not piece.is_last:
            return here, None
        whole = evolve(piece.snapshot, state=bytes(self._state))
        self._of, self._state = (0, 0), bytearray()
        return here, whole
