"""Exceptions of the crdt package."""

__all__ = ["BirthConflictError", "CodecError", "CrdtError", "StampError"]


class CrdtError(Exception):
    """Base class of CRDT, clock and encoding errors. The object that raised one is unchanged."""


class CodecError(CrdtError):
    """A value cannot be serialized, or its bytes are malformed, not canonical or over a limit."""


class StampError(CrdtError):
    """A timestamp is outside 0 .. 2**63 - 1. The clock did not advance."""


class BirthConflictError(CrdtError):
    """A birth edge gives a node a second parent or forms a cycle, which hashed ids cannot."""
