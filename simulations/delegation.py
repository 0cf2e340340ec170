"""
A workload in which an idle region needs a temporary grant to run another region's tasks.

Each region's nodes may work only in their own swarm. That of the first host's region accepts
helpers. Every host runs the product's `Delegation` controller, which issues grants.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from attrs import define, field

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from capability.permissions import CLAIM
from mesh.core.writes import SetRegister
from mesh.swarm.delegation import OPT_IN, Delegation, HelperGrant, Permissions
from mesh.worknode.backlog.backlog import Backlog
from simulations import homes
from simulations.checkers.delegation import DelegatedGrants
from simulations.strike import SECOND_US

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

#: Between two steps of a controller, as on a real node.
STEP_US: Final = SECOND_US


@define(eq=False)
class DelegationLoad:
    """Runs the controllers of all hosts that issue grants to helpers from other regions."""

    world: World
    checker: DelegatedGrants = field(init=False)
    is_stopped: bool = False
    _controllers: dict[int, Delegation] = field(factory=dict)

    def start(self) -> None:
        founder = self.world.hosts[0]
        swarm = homes.swarm_of(founder, founder.region)
        self.checker = DelegatedGrants(self.world, swarm=swarm)
        self.world.watch.add(self.checker)
        self.world.submit(founder, SetRegister(swarm, NS_PLAIN, OPT_IN, value=True))
        for host in self.world.hosts:
            self.world.after(self.world.random.randrange(STEP_US), self._step, host)

    def _step(self, host: Host) -> None:
        if self.is_stopped:
            return
        self.world.after(STEP_US, self._step, host)
        if not host.is_up or host.is_paused:
            return
        replica = host.running.replica
        controller = self._controllers.get(host.number)
        if controller is None or controller.backlog.store is not replica.store:
            controller = self._controllers[host.number] = Delegation(Backlog(replica.store))
        for act in controller.decide(
            replica.entry_store.ledger, host.running.machines.beats, host.now
        ):
            number = host.next_request()
            host.put(
                act.request(number, "") if isinstance(act, HelperGrant) else act.request(number)
            )


def may_claim(host: Host, task: WorknodeId) -> bool:
    """Whether the host has a grant that permits it to claim *task*."""
    replica = host.running.replica
    rights = Permissions(replica.store, replica.entry_store.ledger, host.now.wall_ms)
    return bool(rights.on(replica.author, task, CLAIM))
