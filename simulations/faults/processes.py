"""Process and machine faults: pauses, kills and power losses, of one host or many."""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

from attrs import frozen

from mesh.core.inputs import Leave, Seal
from simulations.faults.sampling import draw_hosts, duration_us, log_uniform, region_hosts, running
from simulations.host import RESTART_US, Host
from simulations.strike import Strike

if TYPE_CHECKING:
    from simulations.world import World

#: The length of a pause, in seconds: from a garbage collection to a closed laptop.
PAUSE_S: Final = (0.1, 300.0)
#: The uptime of a process in a crash loop, in ms.
UP_MS: Final = (100, 10_000)
#: The time that a departing host gets to move its buffered writes into its log.
SHUTDOWN_US: Final = 500_000
_REGIONS_DRAWN: Final = 1 << 16


@frozen
class Pause:
    """SIGSTOP, and later SIGCONT."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random, *PAUSE_S), "", draw_hosts(random, hosts, 1))

    def begin(self, world: World, strike: Strike) -> None:
        for host in running(world, strike.hosts):
            world.watch.fault_injected(strike.kind)
            world.fault_state[strike] = (host, host.incarnation)
            host.pause()

    def end(self, world: World, strike: Strike) -> None:
        host, incarnation = world.fault_state.pop(strike, (None, 0))
        if host is not None and host.incarnation == incarnation and host.is_paused:
            host.resume()


@frozen
class _KillFault:
    """The base class of faults that kill hosts, and restart them when the fault ends."""

    is_power_loss: bool = False

    def begin(self, world: World, strike: Strike) -> None:
        dead: list[tuple[Host, int]] = []
        for number in self.targets(world, strike):
            host = world.hosts[number]
            if host.is_up:
                world.watch.fault_injected(strike.kind)
                host.die(is_power_loss=self.is_power_loss)
                dead.append((host, host.incarnation))
        world.fault_state[strike] = dead

    def end(self, world: World, strike: Strike) -> None:
        for host, incarnation in world.fault_state.pop(strike, ()):
            host.restart(incarnation)

    def targets(self, world: World, strike: Strike) -> tuple[int, ...]:  # noqa: ARG002 - as declared
        """Return the numbers of the hosts to kill; by default, the strike's targets."""
        return strike.hosts


@frozen
class Kill(_KillFault):
    """A fault that kills one simulated node process with SIGKILL, or cuts its machine's power."""

    def draw(self, random: Random, hosts: int) -> Strike:
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, 1))


@frozen
class CrashStorm(_KillFault):
    """A fault that kills several simulated node processes at the same instant."""

    def draw(self, random: Random, hosts: int) -> Strike:
        count = random.randint(min(2, hosts), max(2, hosts - 1))
        return Strike(0, duration_us(random), "", draw_hosts(random, hosts, count))


@frozen
class RegionPowerLoss(_KillFault):
    """All machines in a region lose power; with one region, a third of the hosts."""

    def draw(self, random: Random, hosts: int) -> Strike:
        targets = draw_hosts(random, hosts, hosts // 3)
        return Strike(0, duration_us(random), "", targets, random.randrange(_REGIONS_DRAWN))

    def targets(self, world: World, strike: Strike) -> tuple[int, ...]:
        return region_hosts(world, strike)


@frozen
class RestartLoop:
    """A process dies `amount` ms after each start."""

    def draw(self, random: Random, hosts: int) -> Strike:
        up_ms = round(log_uniform(random, *UP_MS))
        return Strike(0, duration_us(random, 5, 60), "", draw_hosts(random, hosts, 1), up_ms)

    def begin(self, world: World, strike: Strike) -> None:
        world.fault_state[strike] = True
        self._kill_again(world, strike)

    def _kill_again(self, world: World, strike: Strike) -> None:
        if strike not in world.fault_state:
            return
        host = world.hosts[strike.hosts[0]]
        if host.is_up:
            world.watch.fault_injected(strike.kind)
            host.die()
            world.after(RESTART_US, host.restart, host.incarnation)
        world.after(RESTART_US + strike.amount * 1000, self._kill_again, world, strike)

    def end(self, world: World, strike: Strike) -> None:
        # Its last restart is in progress or done.
        world.fault_state.pop(strike, None)


@frozen
class Churn:
    """A fault in which many hosts shut down cleanly, and later restart together."""

    def draw(self, random: Random, hosts: int) -> Strike:
        count = random.randint(max(1, hosts // 3), max(1, hosts - 1))
        return Strike(0, duration_us(random, 2, 60), "", draw_hosts(random, hosts, count))

    def begin(self, world: World, strike: Strike) -> None:
        world.fault_state[strike] = []
        for host in running(world, strike.hosts):
            host.put(Seal(host.next_request()))
            host.put(Leave(host.next_request()))
            world.after(SHUTDOWN_US, self._leave, world, strike, host, host.incarnation)

    def _leave(self, world: World, strike: Strike, host: Host, incarnation: int) -> None:
        if strike in world.fault_state and host.incarnation == incarnation:
            world.watch.fault_injected(strike.kind)
            host.die()
            world.fault_state[strike].append((host, host.incarnation))

    def end(self, world: World, strike: Strike) -> None:
        for host, incarnation in world.fault_state.pop(strike, ()):
            host.restart(incarnation)


KILL: Final = Kill()
POWER_LOSS: Final = Kill(is_power_loss=True)
CRASH_STORM: Final = CrashStorm()
REGION_POWER_LOSS: Final = RegionPowerLoss(is_power_loss=True)
