"""
The model provider of a swarm's night: which requests it refuses, and with which errors.

The statuses are those of docs.anthropic.com/en/api/errors, and a gateway's 502 and 503. As in the
clients of OpenAI and Anthropic, an error has its status in `status_code`, and a failed connection
has none.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from contextlib import contextmanager
from random import Random

from attrs import define

from tests.nights.swarm.ledger import Span

#: A rate limit lets this many seconds' requests through at once.
_BURST_S = 10


class ProviderError(Exception):
    pass


class StatusError(ProviderError):
    def __init__(self, status_code, text):
        super().__init__(f"Error code: {status_code} - {text}")
        self.status_code = status_code


class APIConnectionError(ProviderError):
    pass


_OUTAGE_ERRORS = (
    lambda: StatusError(500, "The server had an error"),
    lambda: StatusError(502, "<html>Bad gateway</html>"),
    lambda: StatusError(503, "Service unavailable"),
    lambda: StatusError(529, "Overloaded"),
    lambda: APIConnectionError("Connection error."),
)


@define(eq=False)
class Bucket:
    """A rate limit, which all workers share."""

    requests_per_s: float
    tokens: float = math.inf
    filled_s: float = 0.0

    def admits(self, now_s):
        refilled = self.tokens + (now_s - self.filled_s) * self.requests_per_s
        self.tokens = min(refilled, _BURST_S * self.requests_per_s)
        self.filled_s = now_s
        if self.tokens < 1:
            return False
        self.tokens -= 1
        return True


class Provider:
    def __init__(self, night):
        self.night = night
        #: How many requests it has refused, by status; None for a failed connection.
        self.refusals = Counter()
        self._random = Random(f"{night.seed} provider")
        #: By the name of a worker, a function for each trouble, which returns an error or None.
        self._troubles = defaultdict(list)

    def refusal(self, worker):
        """Return the error that a worker's request gets now; None if it is accepted."""
        errors = (trouble() for trouble in self._troubles[worker.name])
        error = next(filter(None, errors), None)
        if error is not None:
            self.refusals[getattr(error, "status_code", None)] += 1
        return error

    def wrong_key(self, worker):
        return self._troubled([worker], lambda: StatusError(401, "The API key is not valid"))

    def outage(self):
        def refusal():
            new_error = self._random.choice(_OUTAGE_ERRORS)
            return new_error()

        return self._troubled(self.night.workers, refusal)

    def rate_limit(self, requests_per_s):
        bucket = Bucket(requests_per_s)

        def refusal():
            is_admitted = bucket.admits(self.night.clock.now())
            return None if is_admitted else StatusError(429, "Rate limit reached")

        return self._troubled(self.night.workers, refusal)

    @contextmanager
    def _troubled(self, workers, trouble):
        span = Span(self.night.clock.now())
        for worker in workers:
            self._troubles[worker.name].append(trouble)
            self.night.ledger.unserved[worker.name].append(span)
        yield
        span.ended_s = self.night.clock.now()
        for worker in workers:
            self._troubles[worker.name].remove(trouble)
