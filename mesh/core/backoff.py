"""The pause before something is tried again."""

from __future__ import annotations

import math
from typing import Final

from crdt.classes import define

#: More doublings than any limit needs, and few enough for a float.
_DOUBLINGS_MAX: Final = 64


@define
class Backoff:
    """
    A pause that doubles with each try at one subject, and starts again when the subject changes.

    Attributes:
        tries: The consecutive tries at *subject*.
        pause_s: The length of the latest pause.
        due_s: When the pause ends, on the caller's clock.
    """

    subject: object = None
    tries: int = 0
    pause_s: float = 0.0
    due_s: float = -math.inf

    def is_due(self, now_s: float, subject: object = None) -> bool:
        return subject != self.subject or now_s >= self.due_s

    def pause(self, now_s: float, first_s: float, limit_s: float, subject: object = None) -> float:
        """Count a try, and start the pause that follows it; return its length."""
        self.tries = self.tries + 1 if subject == self.subject else 1
        pause_s = min(limit_s, math.ldexp(first_s, min(self.tries - 1, _DOUBLINGS_MAX)))
        self.subject, self.pause_s, self.due_s = subject, pause_s, now_s + pause_s
        return pause_s

    def reset(self) -> None:
        """End the pause, and let the next one be as short as the first."""
        self.tries = 0
        self.pause_s = 0.0
        self.due_s = -math.inf
