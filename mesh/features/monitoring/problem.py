"""The result type of health checks."""

from __future__ import annotations

from crdt.classes import frozen


@frozen
class Problem:
    """A problem and its remedy; `subject` distinguishes the problems of one check."""

    subject: str
    found: str
    remedy: str
