"""Connection faults: truncated, reset, or half-open."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from attrs import frozen

from simulations.faults.sampling import draw_hosts
from simulations.pipe import End
from simulations.strike import Strike

if TYPE_CHECKING:
    from simulations.world import World

#: Messages delivered before a truncation, which may hit the reply to the hello or a later one.
MESSAGES_MAX: Final = 12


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
