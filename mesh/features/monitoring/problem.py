"""The result type of health checks."""

from __future__ import annotations

from crdt.classes import frozen


@frozen
class Problem:
    """
    A problem that a health check found, and how to fix it.

    `subject` distinguishes several problems found by one check; for example, it names a process.
    """

    subject: str
    found: str
    remedy: str
