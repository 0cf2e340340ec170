"""
A workload that runs every host's triggers and schedules, checking them once per second.

A scheduled firing is missed if some host was available for it but none ran it; see `was_available`.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from attrs import define, field

from capability.ids import NodeKey
from mesh.triggers.control import Controller, View
from mesh.triggers.controllers import controllers_of
from mesh.triggers.cron import CATCH_UP_MS
from mesh.worknode.backlog.backlog import Backlog
from simulations.clock import WALL_MS_START
from simulations.watch import Watcher

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

#: Source: `mesh.features.automation.runner.POLL_S` and `LIVE_S`.
STEP_US: Final = 1_000_000
LIVE_S: Final = 60.0
#: A host that runs this long with a correct clock has had its turn to fire.
RUN_MS: Final = 60_000


@define(eq=False)
class AutomationLoad(Watcher):
    """Runs the trigger controllers of all hosts."""

    world: World
    is_stopped: bool = False
    #: By host: the wall time in ms since which it has run with a correct clock, or None.
    steady: dict[int, int | None] = field(factory=dict)
    #: The past periods in which a host ran with a correct clock, as (from, to) in wall ms.
    spans: list[tuple[int, int]] = field(factory=list)
    _controllers: dict[int, tuple[Backlog, tuple[Controller, ...]]] = field(factory=dict)

    def start(self) -> None:
        for host in self.world.hosts:
            self.world.after(self.world.random.randrange(STEP_US), self._step, host)

    def stop(self) -> None:
        """Stop running triggers and schedules on the hosts."""
        self.is_stopped = True
        for host in self.world.hosts:
            self._track_uptime(host, is_steady=False)

    def _step(self, host: Host) -> None:
        if self.is_stopped:
            return
        self.world.after(STEP_US, self._step, host)
        is_clock_correct = abs(host.now.wall_ms - self._wall_ms) < 1_000
        is_running = host.is_up and not host.is_paused and host.attacker is None
        self._track_uptime(host, is_steady=is_running and is_clock_correct)
        if not is_running or host.is_committing:
            return
        replica = host.running.replica
        known = self._controllers.get(host.number)
        if known is None or known[0].store is not replica.store:
            known = Backlog(replica.store), controllers_of(replica.store)
            self._controllers[host.number] = known
        view = View(replica, known[0], partial(self._live, host))
        for controller in known[1]:
            for act in controller.decide(view, host.now):
                assert not act.problem, f"an automation controller failed: {act.problem}"
                self.world.submit(host, *act.writes)

    @property
    def _wall_ms(self) -> int:
        return WALL_MS_START + self.world.now_us // 1000

    def _track_uptime(self, host: Host, *, is_steady: bool) -> None:
        since = self.steady.get(host.number)
        if is_steady and since is None:
            self.steady[host.number] = self._wall_ms
        elif not is_steady and since is not None:
            self.spans.append((since, self._wall_ms))
            self.steady[host.number] = None

    def _live(self, host: Host) -> Sequence[NodeKey]:
        beats, now = host.running.machines.beats, host.now
        last_seen = (
            (host.signer.public, beats.last_heard_s(host.signer.public, now))
            for host in self.world.hosts
        )
        return [key for key, ago_s in last_seen if ago_s is not None and ago_s < LIVE_S]

    def was_available(self, at_ms: int) -> bool:
        """
        Whether some host could have fired a trigger that was due at *at_ms*.

        It must have run with a correct clock for `RUN_MS` within the trigger's catch-up window.
        """
        return any(
            min(end, at_ms + CATCH_UP_MS) - max(begin, at_ms) >= RUN_MS for begin, end in self.spans
        )
