"""
Revocations with Byzantine hosts: the founder revokes each, and each tries to revoke others.

An attacker's revocation has no effect, because it ranks above no honest member. The founder's
revocation ends the attacker's permissions but keeps the writes that it acknowledged before it
was compromised.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from attrs import define, field

from capability.bodies import MEMBER
from capability.entry import KIND_REVOKE, LANE_AUTHORITY, Entry, make_entry
from capability.reserved import Cut
from mesh.core.inputs import Revoke
from mesh.gossip.messages import Push
from mesh.replica.authority.revoke import membership_of, plan_revocation
from simulations.strike import SECOND_US
from simulations.watch import Watcher

if TYPE_CHECKING:
    from simulations.byzantine import Attacker
    from simulations.world import World

#: The interval between checks for attackers, in µs.
CHECK_US: Final = 2 * SECOND_US
#: How long an attacker is tolerated, so that its attacks reach other hosts, in µs.
TOLERATED_US: Final = 8 * SECOND_US
#: Revocations that one attacker signs.
SIGNED_MAX: Final = 32


@define(eq=False)
class Revocations(Watcher):
    """
    Makes the mesh's creator revoke each Byzantine host, while each tries to revoke honest ones.

    Attributes:
        revoked: The time at which each host was revoked, by host number.
        signed: The revocations that attackers signed.
    """

    world: World
    revoked: dict[int, int] = field(factory=dict)
    signed: dict[int, list[Entry]] = field(factory=dict)
    _since: dict[int, int] = field(factory=dict)

    def __attrs_post_init__(self) -> None:
        self.world.after(CHECK_US, self._check)

    def _check(self) -> None:
        for host in list(self.world.hosts):
            if host.attacker is not None and host.attacker.is_compromised:
                since = self._since.setdefault(host.number, self.world.now_us)
                self._counter_revoke(host.attacker)
                if host.number not in self.revoked and self.world.now_us - since >= TOLERATED_US:
                    self._revoke(host.attacker)
        self.world.after(CHECK_US, self._check)

    def _revoke(self, attacker: Attacker) -> None:
        founder = self.world.hosts[0]
        if not founder.is_up or founder.is_paused or not founder.is_honest:
            return
        held = founder.running.replica.entry_store
        grants = membership_of(held, attacker.host.signer.public)
        honest = {host.signer.public for host in self.world.honest}
        if any(honest & set(plan_revocation(held, grant, None).authors) for grant in grants):
            return  # Revoking it would also revoke the honest members that it admitted.
        founder.put(Revoke(founder.next_request(), tuple(grants), None, "it lies"))
        self.revoked[attacker.host.number] = self.world.now_us

    def _counter_revoke(self, attacker: Attacker) -> None:
        """Make the attacker sign and send a revocation of an honest member and its writes."""
        signed = self.signed.setdefault(attacker.host.number, [])
        if not attacker.ends:
            return
        if len(signed) < SIGNED_MAX:
            replica = attacker.host.running.replica
            granted = replica.entry_store.ledger.grants_to(attacker.victim().signer.public)
            targets = [leaf for leaf, held in granted if held.akind == MEMBER]
            log = attacker.log(LANE_AUTHORITY)
            last = signed[-1] if signed else log[-1] if log else None
            signed.append(
                make_entry(
                    attacker.host.signer,
                    mesh_id=attacker.mesh_id,
                    lane=LANE_AUTHORITY,
                    seq=last.header.seq + 1 if last else 1,
                    prev=last.id if last else attacker.mesh_id,
                    hlc=attacker.stamp(last),
                    kind=KIND_REVOKE,
                    leaf=attacker.membership_grant,
                    body=Cut(targets[0] if targets else bytes(32), (), (), 0, "").encode(),
                )
            )
        for end in attacker.ends:
            attacker.inject(end, Push(tuple(entry.encode() for entry in signed)))


__all__ = ["Revocations"]
