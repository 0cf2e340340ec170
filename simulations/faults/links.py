"""Link faults: cuts, latency, low bandwidth, loss, and violations of TCP's guarantees."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from attrs import frozen

from simulations.faults.sampling import draw_hosts, duration_us, link_of, log_uniform
from simulations.pipe import End
from simulations.strike import Strike

if TYPE_CHECKING:
    from simulations.world import World

#: Messages delivered before a truncation, which may hit the reply to the hello or a later one.
MESSAGES_MAX: Final = 12
#: The denominator of the amounts that express a rate.
_PARTS: Final = 10_000
#: The extra one-way delay of a slow link, in µs: from a continent to a congested satellite.
SLOW_US: Final = (20_000, 3_000_000)
#: Packet loss, in parts of `_PARTS`. Source: at 30 % a TCP connection barely progresses.
LOSS: Final = (10, 3_000)
#: The rate of messages that violate a TCP guarantee; low enough that some traffic gets through.
BROKEN: Final = (10, 1_000)
#: The median of the heavy-tailed latency, in µs.
TAIL_US: Final = (500, 200_000)
#: Bytes per second: from a pager to a poor radio link. A 64 KiB message still arrives within the
#: write timeout (`mesh.node.link.STALL_S_MAX`).
BANDWIDTH: Final = (8_000, 500_000)


def _links(world: World, strike: Strike) -> list[End]:
    """Return the first host's end of its link to the second, or else of all its links."""
    ends = world.network.links(world.hosts[strike.hosts[0]])
    return [end for end in ends if end.peer.host in strike.hosts[1:]] or ends


@frozen
class _OnLinks:
    """The base class of instantaneous faults that break connections between hosts."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, 0, "", draw_hosts(random, hosts, 2))

    def begin(self, world: World, strike: Strike) -> None:
        for end in _links(world, strike):
            if not end.is_closed and not end.peer.is_closed:
                self.apply(world, strike, end)

    def apply(self, world: World, strike: Strike, end: End) -> None:
        """Apply the fault to one link."""
        raise NotImplementedError

    def end(self, world: World, strike: Strike) -> None:
        """Do nothing: the fault has no lasting state."""


@frozen
class Reset(_OnLinks):
    """A middlebox resets the connection."""

    def apply(self, world: World, strike: Strike, end: End) -> None:
        world.watch.fault_injected(strike.kind)
        world.network.reset(end)


@frozen
class HalfOpen(_OnLinks):
    """A fault that closes a connection at only one host; the other learns of it by a timeout."""

    def apply(self, world: World, strike: Strike, end: End) -> None:
        world.watch.fault_injected(strike.kind)
        world.network.half_open(end)


@frozen
class Truncate(_OnLinks):
    """A fault that breaks a connection in mid-message, after delivering `amount` more messages."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, 0, "", draw_hosts(random, hosts, 2), random.randrange(MESSAGES_MAX))

    def apply(self, world: World, strike: Strike, end: End) -> None:  # noqa: ARG002 - as declared
        # The network counts the fault when it truncates a message.
        if end.truncate_after is None:
            end.truncate_after = strike.amount


@frozen
class Degradation:
    """
    Temporarily sets the network's *condition*, such as loss, to `amount` / *parts*.

    A random `amount` is drawn between *low* and *high*; `--strike` may specify one outside that
    range.
    """

    condition: str
    low: int
    high: int
    parts: int = 1

    def draw(self, random: Random, hosts: int) -> Strike:  # noqa: ARG002 - it affects all hosts
        amount = round(log_uniform(random, self.low, self.high))
        return Strike(0, duration_us(random), "", (), amount)

    def begin(self, world: World, strike: Strike) -> None:
        # The network counts each affected message.
        value = strike.amount / self.parts
        world.fault_state[strike] = value
        world.network.conditions.degrade(self.condition, value)
        world.network.rates_changed()

    def end(self, world: World, strike: Strike) -> None:
        value = world.fault_state.pop(strike, None)
        if value is not None:
            world.network.conditions.undo_degrade(self.condition, value)
            world.network.rates_changed()


@frozen
class SlowLink:
    """A fault that delays messages between two hosts, or two regions, by `amount` µs."""

    def draw(self, random: Random, hosts: int) -> Strike:
        amount = round(log_uniform(random, *SLOW_US))
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, 2), amount)

    def begin(self, world: World, strike: Strike) -> None:
        pairs = link_of(world, strike)
        world.fault_state[strike] = pairs
        world.network.conditions.slow_down(pairs, strike.amount)

    def end(self, world: World, strike: Strike) -> None:
        world.network.conditions.speed_up(world.fault_state.pop(strike, ()), strike.amount)


LOSS_RATE: Final = Degradation("loss", *LOSS, _PARTS)
DROP: Final = Degradation("drop", *BROKEN, _PARTS)
DUPLICATE: Final = Degradation("duplicate", *BROKEN, _PARTS)
REORDER: Final = Degradation("reorder", *BROKEN, _PARTS)
FLIP: Final = Degradation("flip", *BROKEN, _PARTS)
HEAVY_TAIL: Final = Degradation("heavy_tail", *TAIL_US)
NARROW: Final = Degradation("bandwidth", *BANDWIDTH)
