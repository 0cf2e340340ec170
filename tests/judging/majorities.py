"""Whether a host has had the majority, by the ledger's faults and lists of hosts alone."""

from __future__ import annotations

from attrs import frozen

from tests.judging.history import Fault, History
from tests.judging.ledger import Line

#: While one of these lasts, a host answers no other.
SILENCING_FAULTS = {"kill", "freeze"}
#: While one of these lasts, its pairs of hosts exchange nothing.
CUTS = {"split", "silence", "one_way", "bridge"}
#: These faults keep no host from the others.
_UNNOTICED_FAULTS = {"latency", "kill_worker"}


@frozen
class Majorities:
    """
    Both `has` and `lacks` answer only what is certain, so near a fault neither holds.

    The ledger has a line `majority` for a swarm whose runs need the majority. That line may name
    the `type` of the swarm's tasks. Each list of hosts is the `ack` of the call `hosts`.
    """

    history: History

    @property
    def onset_s(self) -> float:
        """How long after its line a fault has taken effect."""
        return self.history.spread_s / 5

    def tasks(self) -> list[str]:
        """Return the tasks that have run, and whose runs need the majority."""
        return [
            key
            for setting in self.history["majority"]
            for key, runs in self.history.runs.items()
            if runs and setting.get("type", runs[0].type) == runs[0].type != "exclusive"
        ]

    def has(self, host: str, since: float, until: float) -> bool:
        """Whether *host* has been sound, and linked to most hosts of each list, all that time."""
        faults = self.history.faults_anywhere(since, until)
        faults = [fault for fault in faults if fault.kind not in _UNNOTICED_FAULTS]
        if any(host in fault.hosts for fault in faults):
            return False
        changes = [it for it in self.history.acks("hosts") if it["t"] <= until]
        return all(self._reaches_most(host, it, faults) for it in changes)

    def lacks(self, host: str, since: float, until: float) -> bool:
        """Whether faults have kept *host* from most hosts of each list that it may be following."""
        faults = [
            fault
            for fault in self.history.faults
            if fault.kind in SILENCING_FAULTS | CUTS and host not in fault.hosts
            # The end of a fault is noted when its hosts have already met.
            if fault.start + self.onset_s <= since and until + self.history.spread_s <= fault.end
        ]
        changes = [it for it in self.history.acks("hosts") if it["t"] <= until]
        moment = {"host": host, "t": since}
        known = [n for n, it in enumerate(changes) if self.history.must_know(moment, it)]
        possible = changes[max(known, default=0) :]
        return bool(possible) and not any(self._reaches_most(host, it, faults) for it in possible)

    def _reaches_most(self, host: str, change: Line, faults: list[Fault]) -> bool:
        reached = [
            other
            for other in change["names"]
            if other == host or not any(self.history.affects(it, {host, other}) for it in faults)
        ]
        return 2 * len(reached) > len(change["names"])
