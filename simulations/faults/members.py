"""Membership faults: members that join during the run, and one key that runs twice."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from attrs import frozen

from mesh.core.writes import Create
from simulations.faults.sampling import (
    draw_hosts,
    duration_us,
    has_recovered_log,
    is_expendable,
    running,
)
from simulations.strike import SECOND_US, Strike
from simulations.world import ALL_PAIRS_MAX

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

#: Members that may join during one run.
LATE_MAX: Final = 8
#: The interval between the writes of a copied node, in µs.
WRITE_US: Final = 2 * SECOND_US


@frozen
class Join:
    """A disturbance in which a new node joins the running mesh, invited by the targeted host."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, 0, "", draw_hosts(random, hosts, 1))

    def begin(self, world: World, strike: Strike) -> None:
        late = sum(host.name.startswith("late") for host in world.hosts)
        if late >= LATE_MAX or not all(map(has_recovered_log, world.honest)):
            return
        # Around a hub, a member that chose no links would keep dialling all the others.
        has_hub = bool(world.network.conditions.private)
        for host in running(world, strike.hosts):
            if not host.is_honest:
                # Peers may refuse this inviter, which would isolate the new member.
                continue
            world.invite(
                f"late{strike.at_us}",
                by=host,
                region=host.region,
                is_open=has_hub or len(world.hosts) < ALL_PAIRS_MAX,
                then=lambda _: world.watch.fault_injected(strike.kind),
            )

    def end(self, world: World, strike: Strike) -> None:
        """Do nothing: the member stays."""


@frozen
class Double:
    """A fault that temporarily runs a copy of a node's data and key on a second machine."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random, 5, 60), "", draw_hosts(random, hosts, 1))

    def begin(self, world: World, strike: Strike) -> None:
        for host in running(world, strike.hosts):
            if not host.is_honest or host.attacker is not None or not is_expendable(world, host):
                continue
            world.watch.fault_injected(strike.kind)
            twin = world.fault_state[strike] = world.clone(host)
            self._write(world, strike, twin)

    def _write(self, world: World, strike: Strike, twin: Host) -> None:
        if strike not in world.fault_state:
            return
        if twin.is_up:
            root = twin.running.replica.store.root
            world.submit(twin, Create(root, "task", nonce=world.random.randbytes(16)))
        world.after(WRITE_US, self._write, world, strike, twin)

    def end(self, world: World, strike: Strike) -> None:
        twin = world.fault_state.pop(strike, None)
        if twin is not None:
            twin.die()
            twin.is_gone = True
