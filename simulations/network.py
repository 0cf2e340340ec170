"""
The simulated network: dials, ordered delivery, timeouts and resets.

It reproduces the behaviour of a real node's connections. An unanswered dial times out, an
unresponsive peer is dropped after `KEEPALIVE_TIMEOUT_MS`, and a full send buffer rejects messages.
A dying process resets its connections, whereas a machine that loses power stops responding.
It does not model the longer silence that a real link allows in the middle of a slow message.
"""

from __future__ import annotations

import hashlib
from typing import TYPE_CHECKING, Final

from attrs import define, field

from capability.ids import NodeKey
from mesh.core.inputs import (
    Address,
    Congested,
    DialFailed,
    LinkClosed,
    LinkOpened,
    Measured,
    OutboxDrained,
    OutboxFull,
    Received,
)
from mesh.core.limits import CONGESTION_REPORT_MS, HEARTBEAT_MS, KEEPALIVE_TIMEOUT_MS
from simulations.conditions import NetworkConditions
from simulations.pipe import RTO_US, End

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

#: The dial timeout, in µs. Source: `mesh.transport.tcp.DIAL_S_MAX`.
DIAL_US_MAX: Final = 3_000_000
#: One-way trips before both sides have a channel: the TCP and Noise XX handshakes.
DIAL_TRIPS: Final = 5
#: A link is closed if no first message arrives within this time, in µs. Source:
#: `mesh.node.link.FIRST_MESSAGE_S_MAX`.
FIRST_MESSAGE_US_MAX: Final = 15_000_000
RESET: Final = "connection reset"
_REPORT_US: Final = 1_000 * CONGESTION_REPORT_MS


@define(eq=False)
class Network:
    """The simulated network: all connections between hosts, with counts of their traffic."""

    world: World
    conditions: NetworkConditions = field(factory=NetworkConditions)
    messages: int = 0
    octets: int = 0
    #: The messages and bytes sent by each host.
    sent: list[list[int]] = field(factory=list)
    #: Per host: its open ends by link number.
    _ends: list[dict[int, End]] = field(factory=list)
    _opened: int = 0

    def add_host(self) -> None:
        """Add the state for one more host."""
        self._ends.append({})
        self.sent.append([0, 0])

    def links(self, host: Host) -> list[End]:
        """Return a host's open ends, oldest first."""
        ends = self._ends[host.number]
        return [ends[link] for link in sorted(ends)]

    # -- dials ----------------------------------------------------------------------------------

    def dial(self, host: Host, address: Address, node: NodeKey | None) -> None:
        """Simulate a dial from *host*: after a delay, open a connection or report the failure."""
        target = self.world.by_name.get(address[0])
        args = (host, host.incarnation, address)
        if target is None:
            self.world.after(self._delay(host, host), self._failed, *args, "no such host")
            return
        is_off = not target.is_up and target.is_powered_off
        if is_off or target.number in self.conditions.private or not self._both_ways(host, target):
            self.world.after(DIAL_US_MAX, self._failed, *args, "no answer")
            return
        delay = sum(self._delay(host, target) for _ in range(DIAL_TRIPS))
        self.world.after(delay, self._accept, *args, node)

    def _accept(self, host: Host, incarnation: int, address: Address, node: NodeKey | None) -> None:
        target = self.world.by_name[address[0]]
        if incarnation != host.incarnation:
            return
        if not self._both_ways(host, target) or target.is_paused:
            self.world.after(DIAL_US_MAX, self._failed, host, incarnation, address, "no answer")
        elif not target.is_up:
            self._failed(host, incarnation, address, "connection refused")
        elif node is not None and node != target.signer.public:
            self._failed(host, incarnation, address, "another node answers there", is_other=True)
        else:
            self._open(host, target)

    def _failed(
        self, host: Host, incarnation: int, address: Address, reason: str, *, is_other: bool = False
    ) -> None:
        if incarnation == host.incarnation:
            host.put(DialFailed(address, reason, is_other))

    def _open(self, host: Host, target: Host) -> None:
        self._opened += 2
        out = End(host.number, host.incarnation, self._opened)
        into = End(target.number, target.incarnation, self._opened + 1)
        out.far = into
        into.far = out
        self._ends[host.number][out.link] = out
        self._ends[target.number][into.link] = into
        shared = hashlib.blake2b(b"%d" % self._opened, digest_size=32).digest()
        opened = LinkOpened(out.link, target.signer.public, True, target.address, shared)
        accepted = LinkOpened(into.link, host.signer.public, False, None, shared)
        rtt_ms = (self._delay(host, target) + self._delay(target, host)) / 1000
        for end in (out, into):
            self.world.after(FIRST_MESSAGE_US_MAX, self._check_first_message, end)
        # Notify both sides before either sends, since both now have the channel.
        target.inbox.append(accepted)
        host.inbox.append(opened)
        target.put(Measured(into.link, rtt_ms))
        host.put(Measured(out.link, rtt_ms))

    def _check_first_message(self, end: End) -> None:
        if not end.is_closed and not end.has_received:
            self._close(end, "no message came")
            self._close_later(end.peer, RESET)

    # -- messages -------------------------------------------------------------------------------

    def send(self, host: Host, link: int, data: bytes) -> None:
        """Queue a message on a simulated connection, or report that its send buffer is full."""
        end = self._ends[host.number].get(link)
        if end is None or end.is_closed:
            return
        size = len(data)
        if not end.has_room(size):
            if not end.was_refused:
                end.was_refused = True
                self.world.after(0, self._notify, end, OutboxFull(link))
            return
        self.messages += 1
        self.octets += size
        counts = self.sent[host.number]
        counts[0] += 1
        counts[1] += size
        self.world.watch.sent(host, end, data)
        conditions = self.conditions
        if end.waiting or conditions.bandwidth is not None or not self._has_path(end):
            end.put(data)
            if not end.is_transmitting:
                self._pump(end)
            return
        self._carry(end, data)

    def _has_path(self, end: End) -> bool:
        return self.conditions.reaches(end.host, end.peer.host)

    def _pump(self, end: End) -> None:
        """Transmit a connection's queued messages at its bandwidth, unless it is partitioned."""
        while end.waiting and self._has_path(end):
            bandwidth = self.conditions.bandwidth
            if bandwidth is not None:
                self.conditions.fault_injected("bandwidth")
                end.is_transmitting = True
                leaves_us = int(len(end.waiting[0]) * 1_000_000 / bandwidth)
                self.world.after(leaves_us, self._transmitted, end, end.generation)
                for after_us in range(_REPORT_US, leaves_us, _REPORT_US):
                    self.world.after(after_us, self._report_congestion, end, end.generation)
                return
            self._carry(end, end.take())
        if end.has_drained and not end.is_closed:
            end.was_refused = False
            self._notify(end, OutboxDrained(end.link))

    def _report_congestion(self, end: End, generation: int) -> None:
        """Tell both hosts that a message is still on its way."""
        if generation == end.generation and not end.is_closed and self._is_receiving(end.peer):
            self._notify(end, Congested(end.link, is_receiving=False))
            self._notify(end.peer, Congested(end.peer.link, is_receiving=True))

    def _transmitted(self, end: End, generation: int) -> None:
        if generation != end.generation or end.is_closed:
            return
        end.is_transmitting = False
        self._carry(end, end.take())
        self._pump(end)

    def _carry(self, end: End, data: bytes) -> None:
        """Schedule a message's delivery, with latency and any drop, corruption or reordering."""
        world = self.world
        conditions = self.conditions
        source = world.hosts[end.host]
        target = world.hosts[end.peer.host]
        random = world.random
        if end.truncate_after is not None and not self._survives(end):
            return
        if conditions.drop and random.random() < conditions.drop:
            conditions.fault_injected("drop")
            return
        arrives = world.now_us + self._delay(source, target)
        if conditions.flip and random.random() < conditions.flip:
            conditions.fault_injected("flip")
            end.truncate_after = -1
            broken = max(arrives, end.arrives_us)
            world.at(broken, self._break, end.peer, "the channel's seal is broken")
            return
        if conditions.reorder and random.random() < conditions.reorder:
            # Later messages overtake it.
            conditions.fault_injected("reorder")
            world.at(arrives + self._delay(source, target), self._deliver, end, data)
            return
        end.arrives_us = arrives = max(arrives, end.arrives_us)
        world.at(arrives, self._deliver, end, data)
        if conditions.duplicate and random.random() < conditions.duplicate:
            conditions.fault_injected("duplicate")
            world.at(arrives, self._deliver, end, data)

    def _survives(self, end: End) -> bool:
        """
        Whether a connection still delivers the next message before an injected truncation.

        Each call counts down one message, and the connection is reset when the count runs out.
        """
        assert end.truncate_after is not None
        end.truncate_after -= 1
        if end.truncate_after == -1:
            self.conditions.fault_injected("truncate")
            source = self.world.hosts[end.host]
            target = self.world.hosts[end.peer.host]
            self.world.after(self._delay(source, target), self._break, end.peer, RESET)
        return end.truncate_after >= 0

    def _deliver(self, end: End, data: bytes) -> None:
        far = end.peer
        if not far.is_closed:
            far.has_received = True
            self.world.hosts[far.host].put(Received(far.link, data))

    def _break(self, end: End, reason: str) -> None:
        """Close a connection because its receiver detected a corrupted or truncated message."""
        if not end.is_closed:
            self._close(end, reason)
            self._close_later(end.peer, RESET)

    def reset(self, end: End) -> None:
        """Reset the connection at both ends, as a middlebox would."""
        self._break(end, RESET)

    def cancel_truncations(self) -> None:
        """Cancel injected faults that are still waiting to cut a connection in mid-message."""
        for ends in self._ends:
            for end in ends.values():
                if end.truncate_after is not None and end.truncate_after >= 0:
                    end.truncate_after = None

    def half_open(self, end: End) -> None:
        """Make a connection half-open: close only *end*, and leave the other side to time out."""
        peer = end.peer
        self._close(end, RESET)
        self._start_timeout(peer)

    def _notify(self, end: End, item: OutboxFull | OutboxDrained | Congested) -> None:
        if not end.is_closed:
            self.world.hosts[end.host].put(item)

    # -- closing --------------------------------------------------------------------------------

    def disconnect(self, host: Host, link: int, reason: str) -> None:
        """Close a connection at this host now, and at the peer after the last message."""
        end = self._ends[host.number].get(link)
        if end is None or end.is_closed:
            return
        self._close(end, reason)
        self._close_later(end.peer, reason, after_us=end.arrives_us)

    def unplug(self, host: Host, *, is_silent: bool) -> None:
        """Drop a dead host's connections; peers get a reset, or time out if *is_silent*."""
        for end in self.links(host):
            self._forget(end)
            if is_silent:
                self._start_timeout(end.peer)
            else:
                self._close_later(end.peer, RESET)

    def _close_later(self, end: End, reason: str, after_us: int = 0) -> None:
        if end.is_closed:
            return
        source = self.world.hosts[end.peer.host]
        target = self.world.hosts[end.host]
        if not self.conditions.reaches(source.number, target.number):
            self._start_timeout(end)
            return
        due = max(self.world.now_us + self._delay(source, target), after_us)
        self.world.at(due, self._close, end, reason)

    def _close(self, end: End, reason: str) -> None:
        if not end.is_closed:
            self._forget(end)
            host = self.world.hosts[end.host]
            if host.incarnation == end.incarnation:
                host.put(LinkClosed(end.link, reason, has_hung_up=reason == RESET))

    def _forget(self, end: End) -> None:
        end.is_closed = True
        end.waiting.clear()
        self._ends[end.host].pop(end.link, None)

    # -- timeouts -------------------------------------------------------------------------------

    def paths_changed(self) -> None:
        """Stall or resume connections after a partition began or ended."""
        for host in self.world.hosts:
            for end in self.links(host):
                if self._is_receiving(end):
                    end.timeout_generation += 1
                    self._flow(end.peer)
                else:
                    self._start_timeout(end)

    def rates_changed(self) -> None:
        """Reschedule queued messages after the bandwidth changed."""
        for host in self.world.hosts:
            for end in self.links(host):
                if end.waiting:
                    end.generation += 1
                    end.is_transmitting = False
                    self._pump(end)

    def start_timeouts(self, host: Host) -> None:
        """Start the keepalive timeouts of all peers of a host that stopped responding."""
        for end in self.links(host):
            self._start_timeout(end.peer)

    def resume_links(self, host: Host) -> None:
        """
        Update keepalive timeouts when a paused host resumes.

        Its peers' timeouts are cancelled, and its own start for peers that stopped responding.
        """
        for end in self.links(host):
            if self._is_receiving(end.peer):
                end.peer.timeout_generation += 1
            if not self._is_receiving(end):
                self._start_timeout(end)

    def _is_receiving(self, end: End) -> bool:
        """Whether data can reach this connection endpoint: its peer is running and not cut off."""
        if end.peer.is_closed:
            return False
        peer = self.world.hosts[end.peer.host]
        return not peer.is_paused and self.conditions.reaches(peer.number, end.host)

    def _start_timeout(self, end: End) -> None:
        """Schedule the keepalive timeout that closes a connection to an unresponsive peer."""
        if end.is_closed:
            return
        timeout_ms = KEEPALIVE_TIMEOUT_MS + self.world.random.random() * HEARTBEAT_MS
        self.world.after(int(timeout_ms * 1000), self._time_out, end, end.timeout_generation)

    def _time_out(self, end: End, timeout_generation: int) -> None:
        host = self.world.hosts[end.host]
        if end.is_closed or end.timeout_generation != timeout_generation or host.is_paused:
            return
        self._close(end, "silent")
        self._close_later(end.peer, "closed by the peer: silent")

    def _flow(self, end: End) -> None:
        """Resume sending a connection's buffer after a partition, at TCP's next retry."""
        end.generation += 1
        end.is_transmitting = False
        if end.waiting:
            end.arrives_us = max(end.arrives_us, self.world.now_us + RTO_US)
        self._pump(end)

    # -- latency --------------------------------------------------------------------------------

    def _both_ways(self, first: Host, second: Host) -> bool:
        conditions = self.conditions
        return conditions.reaches(first.number, second.number) and conditions.reaches(
            second.number, first.number
        )

    def _delay(self, source: Host, target: Host) -> int:
        return self.conditions.delay_us(
            (source.number, source.region), (target.number, target.region), self.world.random
        )
