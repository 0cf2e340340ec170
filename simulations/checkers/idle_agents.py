"""No agent stays idle for long while a task is available to it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, field

from capability.ids import WorknodeId
from crdt.cells import dot_entry
from simulations.checkers.checker import Checker
from simulations.checkers.starts import components_of

if TYPE_CHECKING:
    from mesh.worknode.backlog.backlog import Backlog
    from simulations.host import Host

#: Three heartbeats of priority for the local region, one late heartbeat, and one poll.
IDLE_S_MAX: Final = 45 + 15 + 5
#: For an unresponsive holder: three more heartbeats and the current one, to detect it.
UNRESPONSIVE_S_MAX: Final = 45 + 15 + IDLE_S_MAX
#: An idle agent polls at least this often, in seconds.
_POLL_S: Final = 10.0


@define(eq=False)
class NoIdleAgents(Checker):
    """Checks that no simulated agent stays idle for long while a task is available to it."""

    NAME: ClassVar[str] = "no idle agents"

    #: By host and task: since when, in seconds, it has been free or had an unresponsive holder.
    _free: dict[int, dict[tuple[WorknodeId, bool], float]] = field(factory=dict)
    _checked_s: dict[int, float] = field(factory=dict)

    def check(self, host: Host, backlog: Backlog) -> None:
        """Check, when an agent on *host* finds no task, that none has long been available."""
        now_s = self.world.now_s
        ago_s = now_s - self._checked_s.get(host.number, -_POLL_S)
        if ago_s < 1:
            return
        self._checked_s[host.number] = now_s
        # A host whose agents were busy until now has not neglected any task.
        before = self._free.get(host.number, {}) if ago_s < _POLL_S else {}
        seen = {key: before.get(key, now_s) for key in self._claimable(host, backlog)}
        self._free[host.number] = seen
        for is_held, limit_s in ((False, IDLE_S_MAX), (True, UNRESPONSIVE_S_MAX)):
            since = (since_s for (_, held), since_s in seen.items() if held is is_held)
            longest_s = now_s - min(since, default=now_s)
            state = "held by an unreachable host" if is_held else "unclaimed"
            what = f"an agent is idle although a task has been {state} for {longest_s:.0f} s"
            self.require(host, what, that=longest_s <= limit_s)

    def _claimable(self, host: Host, backlog: Backlog) -> Iterator[tuple[WorknodeId, bool]]:
        """Yield each open task that no reachable host works on, and whether it is claimed."""
        store = host.running.replica.store
        component = components_of(self.world)
        reachable = {
            self.world.hosts[n].signer.public
            for n in component
            if component[n] == component[host.number]
        }
        for task in backlog.open():
            state = store.task_state(task)
            if state.is_ended:
                continue
            if state.holder is None:
                yield task, False
                continue
            # The wait is longer for an isolated host, and for all hosts after a takeover.
            is_due = state.takeovers == 0 and len(reachable) > 1
            if is_due and store.order(dot_entry(state.holder.at))[0] not in reachable:
                yield task, True
