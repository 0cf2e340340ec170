"""
Handshake rate limits: one global token bucket, and one per address.

A handshake costs about 0.2 ms of CPU before the caller is identified. `HandshakeGate` limits how
many are in progress; this module limits how many start. A connection without a token is closed
before anything is read from it. An honest node redials 0.5 s to 5 s later.

Evicting an address from the table loses nothing: addresses are added only when admitted, and by the
time enough others have been admitted to evict one, its bucket is full again.

Source: token bucket as in RFC 2697; the rates are from the security design, the bursts are
    estimates.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from crdt.classes import define, field
from mesh.transport.tcp import is_loopback

#: Handshake rates per second and burst sizes: in total, per host, and for this machine. Many local
#: nodes are not an attack, but they may use only half of the total.
HANDSHAKE_RATE_MAX: Final = 200
HANDSHAKE_BURST_MAX: Final = 200
HANDSHAKE_RATE_PER_HOST_MAX: Final = 10
HANDSHAKE_BURST_PER_HOST_MAX: Final = 20
HANDSHAKE_RATE_LOOPBACK_MAX: Final = 100
HANDSHAKE_BURST_LOOPBACK_MAX: Final = 100
#: Hosts whose bucket is remembered. At most burst + rate × 2 s = 600 others are admitted while a
#: bucket of 20 refills at 10 per second, so an attacker gains nothing by filling a larger table.
HANDSHAKE_HOSTS_MAX: Final = 1_024


@define
class TokenBucket:
    """A token bucket that starts full. Times are in seconds and must not decrease."""

    rate: float
    burst: float
    _tokens: float = field(init=False)
    _refilled_s: float = field(init=False, default=float("-inf"))

    def __attrs_post_init__(self) -> None:
        self._tokens = self.burst

    def has_token(self, now_s: float) -> bool:
        """Refill the token bucket for the time passed, and return whether a token is available."""
        if now_s > self._refilled_s:
            gained = (now_s - self._refilled_s) * self.rate
            self._tokens = min(self.burst, self._tokens + gained)
            self._refilled_s = now_s
        return self._tokens >= 1

    def take(self) -> None:
        """Remove one token from the bucket. Call this only after `has_token` returned True."""
        assert self._tokens >= 1, "no token was left"
        self._tokens -= 1


def _overall() -> TokenBucket:
    return TokenBucket(HANDSHAKE_RATE_MAX, HANDSHAKE_BURST_MAX)


@define(eq=False)
class HandshakeRateLimiter:
    """Rate-limits the handshakes of incoming connections, in total and for each remote host."""

    now_s: Callable[[], float]
    refused: int = 0
    _all: TokenBucket = field(factory=_overall)
    _hosts: OrderedDict[str, TokenBucket] = field(factory=OrderedDict)

    def __len__(self) -> int:
        return len(self._hosts)

    def admits(self, host: str) -> bool:
        """
        Whether *host* may start a handshake now; if so, charge it to the rate limits.

        A refusal is counted but not charged. Cost: O(1).
        """
        now_s = self.now_s()
        # All of 127.0.0.0/8 is this one machine.
        name = "loopback" if is_loopback(host) else host
        bucket = self._hosts.get(name) or _bucket_of(name)
        if not bucket.has_token(now_s) or not self._all.has_token(now_s):
            self.refused += 1
            return False
        bucket.take()
        self._all.take()
        self._hosts[name] = bucket
        self._hosts.move_to_end(name)
        if len(self._hosts) > HANDSHAKE_HOSTS_MAX:
            self._hosts.popitem(last=False)
        return True


def _bucket_of(name: str) -> TokenBucket:
    if name == "loopback":
        return TokenBucket(HANDSHAKE_RATE_LOOPBACK_MAX, HANDSHAKE_BURST_LOOPBACK_MAX)
    return TokenBucket(HANDSHAKE_RATE_PER_HOST_MAX, HANDSHAKE_BURST_PER_HOST_MAX)
