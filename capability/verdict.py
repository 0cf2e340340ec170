"""Verdicts: the results of validating a stored entry, and their reasons."""

from __future__ import annotations

from enum import IntEnum, StrEnum
from typing import Final

from capability.bodies import (
    CAVEAT_CHILD_PERMS,
    CAVEAT_COMPLEXITY,
    CAVEAT_DEPTH,
    CAVEAT_FIELDS,
    CAVEAT_GLOBS,
    CAVEAT_GRANTS,
    CAVEAT_ISSUE_BEFORE,
    CAVEAT_OPS,
    CAVEAT_PHASES,
    CAVEAT_SEQ,
    CAVEAT_SESSION,
)

__all__ = ["Reason", "Verdict", "caveat_reason"]


class Verdict(IntEnum):
    """
    An entry is valid (COUNTS), invalid (VOID), or waits for a missing link (UNDECIDED).

    COUNTS and VOID can still change when more entries arrive.
    """

    COUNTS = 0
    VOID = 1
    UNDECIDED = 2


class Reason(StrEnum):
    """
    Why an entry is valid or invalid; informational only.

    The values are keys of `refused` in `mesh status --json`, so they must not be reworded.
    """

    COUNTS = "counts"
    ADOPTED = "adopted"
    NOT_HELD = "not held"
    NO_SUCH_GRANT = "no such grant"
    LINK_MISSING = "a link of its chain is missing"
    NOT_A_ROOT = "not a root key"
    NEEDS_QUORUM = "one root key alone does not suffice"
    NOT_THE_AUDIENCE = "not the audience"
    GRANT_VOID = "grant does not count"
    MALFORMED = "malformed"
    EXPIRED = "expired"
    NOT_YET_VALID = "not yet valid"
    REVOKED = "revoked"
    BASE_PINS = "it builds on pins, which nobody reads yet"
    FORKED = "forked"
    LANE_ENDED = "beyond the end of its log"
    NO_DELEGATE = "its parent may not delegate"
    WIDER_PERMS = "wider than its parent: permissions"
    WIDER_SCOPE = "wider than its parent: scope"
    WIDER_TIME = "wider than its parent: time"
    WIDER_DEPTH = "wider than its parent: depth"
    TOO_DEEP = "beyond the depth limit"
    SESSION_NOT_SELF = "a session grant is to oneself"
    SESSION_UNNAMED = "a session grant names its session"
    CAVEAT_GLOBS = "caveat 1 denies"
    CAVEAT_PHASES = "caveat 2 denies"
    CAVEAT_COMPLEXITY = "caveat 3 denies"
    CAVEAT_OPS = "caveat 4 denies"
    CAVEAT_FIELDS = "caveat 5 denies"
    CAVEAT_SEQ = "caveat 6 denies"
    CAVEAT_DEPTH = "caveat 7 denies"
    CAVEAT_SESSION = "caveat 8 denies"
    CAVEAT_CHILD_PERMS = "caveat 9 denies"
    CAVEAT_GRANTS = "caveat 10 denies"
    CAVEAT_ISSUE_BEFORE = "caveat 11 denies"
    CAVEAT_RUNS = "caveat 12 denies"
    CAVEAT_UNKNOWN = "an unknown caveat denies"


_OF_CAVEAT: Final = {
    CAVEAT_GLOBS: Reason.CAVEAT_GLOBS,
    CAVEAT_PHASES: Reason.CAVEAT_PHASES,
    CAVEAT_COMPLEXITY: Reason.CAVEAT_COMPLEXITY,
    CAVEAT_OPS: Reason.CAVEAT_OPS,
    CAVEAT_FIELDS: Reason.CAVEAT_FIELDS,
    CAVEAT_SEQ: Reason.CAVEAT_SEQ,
    CAVEAT_DEPTH: Reason.CAVEAT_DEPTH,
    CAVEAT_SESSION: Reason.CAVEAT_SESSION,
    CAVEAT_CHILD_PERMS: Reason.CAVEAT_CHILD_PERMS,
    CAVEAT_GRANTS: Reason.CAVEAT_GRANTS,
    CAVEAT_ISSUE_BEFORE: Reason.CAVEAT_ISSUE_BEFORE,
}


def caveat_reason(key: int) -> Reason:
    """Return the rejection reason to report when a grant's condition of type *key* is not met."""
    return _OF_CAVEAT.get(key, Reason.CAVEAT_UNKNOWN)
