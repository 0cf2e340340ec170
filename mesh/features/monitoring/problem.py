"""What a check has found."""

from __future__ import annotations

from crdt.classes import frozen


@frozen
class Problem:
    """Something that is wrong, and what to do; `subject` tells several of one check apart."""

    subject: str
    found: str
    remedy: str
