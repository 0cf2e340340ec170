"""Byzantine faults: a member runs one attack from `simulations.attacks` until the fault ends."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from attrs import frozen

from simulations.attacks import ATTACKS
from simulations.byzantine import recruit
from simulations.faults.sampling import duration_us
from simulations.strike import SECOND_US, Strike

if TYPE_CHECKING:
    from simulations.byzantine import Attacker
    from simulations.world import World

#: The interval between rounds of an attack, in µs.
ROUND_US: Final = SECOND_US
#: The duration of an attack, in seconds: enough to take over and open a link or two.
ATTACK_S: Final = (10, 120)


@frozen
class AttackFault:
    """A fault that makes a host run one kind of Byzantine attack for a while."""

    kind: str

    def draw(self, random: Random, hosts: int) -> Strike:
        # The founder is always honest.
        targets = random.randrange(1, hosts) if hosts > 1 else 0
        return Strike(0, duration_us(random, *ATTACK_S), "", (targets,))

    def begin(self, world: World, strike: Strike) -> None:
        attackers = []
        for number in strike.hosts:
            attacker = recruit(world, world.hosts[number])
            if attacker is not None:
                attacker.start_attack(self.kind)
                attackers.append(attacker)
        world.fault_state[strike] = attackers
        for attacker in attackers:
            self._round(world, strike, attacker, has_started=False)

    def _round(
        self, world: World, strike: Strike, attacker: Attacker, *, has_started: bool
    ) -> None:
        if attacker not in world.fault_state.get(strike, ()):
            return
        if attacker.compromise():
            kind = ATTACKS[self.kind]
            if kind.begin is not None and not has_started:
                kind.begin(attacker)
            has_started = True
            before = attacker.injected
            if kind.act is not None:
                kind.act(attacker)
            if attacker.injected > before:
                world.watch.fault_injected(self.kind)
        world.after(ROUND_US, lambda: self._round(world, strike, attacker, has_started=has_started))

    def end(self, world: World, strike: Strike) -> None:
        for attacker in world.fault_state.pop(strike, ()):
            attacker.end_attack(self.kind)


ATTACK_FAULTS: Final = {kind: AttackFault(kind) for kind in ATTACKS}
