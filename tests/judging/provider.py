"""
A model provider: which requests it refuses, and with which errors.

The statuses are those of docs.anthropic.com/en/api/errors, and a gateway's 502 and 503. As in the
clients of OpenAI and Anthropic, an error has its status in `status_code`, and a failed connection
has none.
"""

from __future__ import annotations

import math
import time
from random import Random

from attrs import define, frozen

#: None is a failed connection.
OUTAGE_STATUSES = (500, 502, 503, 529, None)
#: A rate limit lets this many seconds' requests through at once.
BURST_S = 10


class StatusError(Exception):
    def __init__(self, status_code: int, text: str) -> None:
        super().__init__(f"Error code: {status_code} - {text}")
        self.status_code = status_code


class APIConnectionError(Exception):
    pass


@define
class Bucket:
    """A rate limit, which all workers share."""

    requests_per_s: float
    _tokens: float = math.inf
    _filled_s: float = 0

    def admits(self) -> bool:
        refilled = self._tokens + (time.time() - self._filled_s) * self.requests_per_s
        self._tokens = min(refilled, BURST_S * self.requests_per_s)
        self._filled_s = time.time()
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True


@frozen(kw_only=True)
class Trouble:
    """A `wrong_key`, an `outage`, a `rate_limit` or a `hang`, for the workers on *hosts*."""

    kind: str
    hosts: list[str]
    end_s: float
    bucket: Bucket


class Provider:
    def __init__(self, seed: int = 0) -> None:
        self.troubles: list[Trouble] = []
        #: The keys of the tasks whose input it refuses.
        self.bad_inputs: set[str] = set()
        self._dice = Random(f"provider {seed}")

    def refusal(self, host: str, key: str, text: str) -> Exception | None:
        """Return the error, with this *text*, that a request gets now; None if it is accepted."""
        for trouble in self._troubles_of(host):
            if trouble.kind == "wrong_key":
                return StatusError(401, text)
            if trouble.kind == "outage":
                status = self._dice.choice(OUTAGE_STATUSES)
                return StatusError(status, text) if status else APIConnectionError(text)
            if trouble.kind == "rate_limit" and not trouble.bucket.admits():
                return StatusError(429, text)
        return StatusError(400, text) if key in self.bad_inputs else None

    def hang_s(self, host: str) -> float:
        """Return how much longer a request takes that is accepted now."""
        ends_s = (it.end_s for it in self._troubles_of(host) if it.kind == "hang")
        return max((end_s - time.time() for end_s in ends_s), default=0)

    def _troubles_of(self, host: str) -> list[Trouble]:
        return [it for it in self.troubles if host in it.hosts and time.time() < it.end_s]
