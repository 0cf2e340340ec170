"""Every connected host shows a task's progress within seconds, and never an unreported value."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define

from capability.ids import WorknodeId
from crdt.cells import dot_entry
from mesh.worknode.lookup.reading import register
from mesh.worknode.state.store import PROGRESS
from simulations.checkers.checker import Checker
from simulations.checkers.starts import components_of

if TYPE_CHECKING:
    from simulations.host import Host

#: Between two reports of an agent. Gossip takes a second; the log would take ten or more.
REPORT_S: Final = 3.0
#: After a fault: the longest redial, a heartbeat that repairs the relay tree, and a full report.
_RECOVERY_S: Final = 100.0


@define(eq=False)
class FreshProgress(Checker):
    """Checks that each report of a task's progress reaches all connected hosts before the next."""

    NAME: ClassVar[str] = "fresh progress"

    _calm_from_s: float = 0.0
    _path_changes: int = 0

    def fault_injected(self, what: str) -> None:
        self._calm_from_s = self.world.now_s + _RECOVERY_S

    def expect(self, host: Host, task: WorknodeId, percent: int) -> None:
        """Require that connected hosts show the *percent* that *host* reported `REPORT_S` ago."""
        conditions = self.world.network.conditions
        if conditions.path_changes != self._path_changes:
            self._path_changes = conditions.path_changes
            self.fault_injected("a link changed")
        if self.world.now_s < self._calm_from_s:
            return
        component = components_of(self.world)
        for other in self.world.up:
            if component.get(other.number) != component[host.number]:
                continue
            replica = other.running.replica
            claim = replica.store.task_state(task).holder
            if claim and replica.store.order(dot_entry(claim.at))[0] == host.signer.public:
                shown = register(replica, task, *PROGRESS)
                self.require(
                    other,
                    f"shows stale task progress: {shown!r}% instead of {percent}%",
                    that=shown == percent,
                )
