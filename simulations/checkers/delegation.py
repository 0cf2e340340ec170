"""
Hosts that help another region get narrow, temporary grants, and only where it opted in.

Each helper must get its grant promptly, and only once unless a fault interferes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, field

from capability.bodies import decode_grant
from capability.entry import KIND_GRANT
from capability.ids import NodeKey, WorknodeId
from capability.permissions import CLAIM, COMMENT, CREATE, READ, WRITE
from mesh.core.records import PutEntry, Record
from simulations.checkers.checker import Checker
from simulations.checkers.starts import components_of

if TYPE_CHECKING:
    from mesh.worknode.backlog.backlog import Backlog
    from simulations.host import Host

_ALLOWED: Final = READ | COMMENT | WRITE | CREATE | CLAIM
_DAY_MS: Final = 24 * 3_600_000
#: An idle helper that can reach a delegator has its grant within this time: a reconnection, a
#: heartbeat, and the turns of absent delegators.
WAIT_S_MAX: Final = 60.0


@define(eq=False)
class DelegatedGrants(Checker):
    """
    Checks helpers' grants; *swarm* is the only one that accepts helpers.

    They must be issued promptly, last at most a day, cover only *swarm*, and carry only the
    permissions needed to work.
    """

    NAME: ClassVar[str] = "helper grants"

    swarm: WorknodeId = field(kw_only=True)
    #: Grants by helper.
    issued: Counter[NodeKey] = field(factory=Counter)
    _faults: int = 0
    #: By host: since when it has been idle while a delegator and work were within reach.
    _since_s: dict[int, float] = field(factory=dict)

    def fault_injected(self, what: str) -> None:
        self._faults += 1
        self._since_s.clear()

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        for record in records:
            if type(record) is not PutEntry or not record.own:
                continue
            if record.entry.header.kind != KIND_GRANT:
                continue
            grant = decode_grant(record.entry.body)
            is_opted_in = [scope.id for scope in grant.scopes] == [self.swarm]
            self.require(
                host, "issued a grant on tasks not open to other regions", that=is_opted_in
            )
            is_narrow = not grant.perms & ~_ALLOWED and grant.exp_ms <= host.now.wall_ms + _DAY_MS
            self.require(
                host,
                "granted another region's node too many permissions, or for longer than a day",
                that=is_narrow,
            )
            self.issued[grant.audience] += 1
            count = self.issued[grant.audience]
            self.require(
                host,
                f"issued grant number {count} to one idle node, more than the faults explain",
                that=count <= 1 + self._faults,
            )

    def idle(self, host: Host, backlog: Backlog) -> None:
        """Check how long *host*, whose agent found no task, has been waiting for a grant."""
        founder = self.world.hosts[0]
        component = components_of(self.world)
        now_s = self.world.now_s
        is_due = (
            host.region != founder.region
            and host.signer.public not in self.issued
            and component.get(founder.number) == component[host.number]
            and any(backlog.search.ready(host.now.wall_ms, (founder.region,)))
        )
        if not is_due:
            self._since_s.pop(host.number, None)
            return
        waited_s = now_s - self._since_s.setdefault(host.number, now_s)
        self.require(
            host,
            f"has waited {waited_s:.0f} s for a grant to run another region's tasks",
            that=waited_s <= WAIT_S_MAX,
        )
