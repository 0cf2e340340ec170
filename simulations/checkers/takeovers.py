"""
Timely takeovers: how long a host that has no link waits before it gives up on another's claims.

It waits three heartbeats after the other machine has hung up on it, and 24 after mere silence.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, field

from capability.ids import NodeKey
from mesh.core.inputs import LinkClosed, Now
from simulations.checkers.checker import Checker

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from mesh.core.inputs import Input
    from simulations.host import Host

#: The promised waits in heartbeats. They are not imported, so that a change there fails here.
_ANSWERED_BEATS: Final = 3
_SILENT_BEATS: Final = 24


@define(eq=False)
class _Observed:
    """What one host has been through since its start."""

    started_ms: int
    period_start: Now | None = None
    #: The peers of the links that were ready after the last step.
    peers: dict[int, NodeKey] = field(factory=dict)
    #: For each peer that has hung up since the host last gained a link: the periods since then.
    hung_up: dict[NodeKey, int] = field(factory=dict)
    #: The peers that have ever hung up on it.
    ever_hung_up: set[NodeKey] = field(factory=set)
    #: The peers whose leases were intact when the host became alone; None while it has a link.
    trusted: set[NodeKey] | None = None


@define(eq=False)
class TimelyTakeovers(Checker):
    """Checks each host's view of the others' leases at the end of each heartbeat period."""

    NAME: ClassVar[str] = "timely takeovers"

    _hosts: dict[int, _Observed] = field(factory=dict)

    def started(self, host: Host) -> None:
        self._hosts[host.number] = _Observed(host.now.mono_ms)

    def stepped(self, host: Host, inputs: Sequence[Input], _: Sequence[Effect]) -> None:
        beats = host.running.machines.beats
        seen = self._hosts.setdefault(host.number, _Observed(host.now.mono_ms))
        for item in inputs:
            if type(item) is LinkClosed and item.has_hung_up and item.link in seen.peers:
                seen.ever_hung_up.add(seen.peers[item.link])
                seen.hung_up[seen.peers[item.link]] = 0
        if beats.links:
            seen.hung_up.clear()
            seen.trusted = None
        seen.peers = dict(beats.links)
        began, seen.period_start = seen.period_start, beats.period_start
        if began is None or began == beats.period_start or not host.is_honest:
            return
        took_ms = max(host.now.mono_ms - began.mono_ms, host.now.wall_ms - began.wall_ms)
        if took_ms < 2 * beats.beat_ms:
            seen.hung_up = {peer: periods + 1 for peer, periods in seen.hung_up.items()}
        self._check(host, seen)

    def _check(self, host: Host, seen: _Observed) -> None:
        beats = host.running.machines.beats
        now = host.now
        others = {it.signer.public: it.name for it in self.world.honest if it is not host}
        expired = {key for key in others if beats.is_lease_expired(key, lease_ms=1)}
        if seen.trusted is None and not beats.links:
            seen.trusted = set(others) - expired
        for key, name in others.items():
            heard_s = beats.last_heard_s(key, now)
            silent_ms = now.mono_ms - seen.started_ms if heard_s is None else round(1_000 * heard_s)
            was_alone = seen.trusted is not None and key in seen.trusted
            needs_long_wait = was_alone and key not in seen.ever_hung_up
            beats_min = _SILENT_BEATS if needs_long_wait else _ANSWERED_BEATS
            is_early = key in expired and silent_ms < beats_min * beats.beat_ms
            what = f"gives up on {name} after {silent_ms / 1_000:.0f} s, not {beats_min} heartbeats"
            self.require(host, what, that=not is_early)
            # The period in which it hung up may not count.
            is_due = seen.hung_up.get(key, 0) > _ANSWERED_BEATS
            what = f"still waits for {name}, which hung up over {_ANSWERED_BEATS} heartbeats ago"
            self.require(host, what, that=key in expired or not is_due)
