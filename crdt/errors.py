"""Exceptions of the crdt package."""

__all__ = ["BirthConflictError", "CodecError", "CrdtError", "StampError"]


class CrdtError(Exception):
    """Base class of this package's exceptions. The object that raised one is unchanged."""


class CodecError(CrdtError):
    """A value or its encoding is not canonical or exceeds a limit."""


class StampError(CrdtError):
    """A timestamp is outside 0 .. 2**63 - 1. The clock did not advance."""


class BirthConflictError(CrdtError):
    """A birth edge gives a node a second parent or forms a cycle, which hashed ids cannot."""
