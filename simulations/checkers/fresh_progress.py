"""Every connected host shows a task's progress within seconds, and never an unreported value."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define

from capability.ids import WorknodeId
from crdt.cells import dot_entry
from mesh.worknode.reading import register
from mesh.worknode.store import PROGRESS
from simulations.checkers.checker import Checker
from simulations.checkers.starts import parts_of

if TYPE_CHECKING:
    from simulations.host import Host

#: Between two reports of an agent. Gossip takes a second; the log would take ten or more.
REPORT_S: Final = 3.0
#: After a fault: the longest redial, a heartbeat that repairs the relay tree, and a full report.
_RECOVERY_S: Final = 100.0


@define(eq=False)
class FreshProgress(Checker):
    """Is called before each report of an agent, when the previous one should have arrived."""

    NAME: ClassVar[str] = "fresh progress"

    _calm_from_s: float = 0.0
    _turns: int = 0

    def befell(self, what: str) -> None:
        self._calm_from_s = self.world.now_s + _RECOVERY_S

    def expect(self, host: Host, task: WorknodeId, percent: int) -> None:
        """*host* holds the task, and reported *percent* `REPORT_S` ago."""
        weather = self.world.network.weather
        if weather.turns != self._turns:
            self._turns = weather.turns
            self.befell("a link changed")
        if self.world.now_s < self._calm_from_s:
            return
        part = parts_of(self.world)
        for other in self.world.up:
            if part.get(other.number) != part[host.number]:
                continue
            replica = other.running.replica
            claim = replica.store.course(task).holder
            if claim and replica.store.order(dot_entry(claim.at))[0] == host.signer.public:
                shown = register(replica, task, *PROGRESS)
                self.demand(other, f"shows {shown!r} % for {percent} %", that=shown == percent)
