"""
Capability transfer for work stealing: short-lived grants for idle nodes of other regions.

A swarm opts in through a register that is valid only while its author has DELEGATE there. The
request is the helper's signed heartbeat, which reports idle agents: a node that is confined to its
own subtree has no place in the log where all delegators would look. Every node that may delegate
runs `Delegation`; they take turns, so that normally one grant is issued. Two do no harm.

A helper never receives a permission that it lacks at home, or a grant that outlasts its own. Nor
does it come to read more: a restricted member helps only in a swarm that it may read already.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from capability.authority import Authority
from capability.bodies import MEMBER, READS_SCOPES
from capability.ids import NodeKey, WorknodeId
from capability.ledger import Ledger
from capability.limits import NEVER_MS
from capability.ops import NS_PLAIN
from capability.permissions import CLAIM, COMMENT, CREATE, DELEGATE, READ, WRITE
from crdt.cells import RegisterCell, dot_entry
from crdt.classes import define, field, frozen
from mesh.core.inputs import IssueGrant, Now, Revoke
from mesh.swarm.heartbeats import Beats
from mesh.swarm.shares import weight
from mesh.worknode.backlog.backlog import Backlog
from mesh.worknode.state.store import Store

#: The swarm's hidden register that is true while it accepts helpers.
OPT_IN: Final = "_helpers"
#: The most that a helper may do. CREATE is for result documents and gate checks.
HELPER_PERMS: Final = READ | COMMENT | WRITE | CREATE | CLAIM
#: The lifetime of a helper's grant. It is renewed after half of it, if it is still needed.
GRANT_MS: Final = 24 * 3_600_000
#: How long a delegator waits for each one ahead of it, and the most turns that it waits.
STAGGER_MS: Final = 3_000
STAGGER_STEPS_MAX: Final = 2
#: Marks the controller's own revocations; any other revocation bars the helper from the swarm.
_WITHDRAWN: Final = "the swarm no longer accepts this helper"


@frozen
class HelperGrant:
    """A decision to let the idle node *helper* work for a while on the tasks below *swarm*."""

    helper: NodeKey
    swarm: WorknodeId
    perms: int
    depth: int
    exp_ms: int

    def request(self, number: int, label: str) -> IssueGrant:
        """Return the request that issues this grant; *label* is the helper's name."""
        scopes = (self.swarm,)
        return IssueGrant(
            number, self.helper, MEMBER, scopes, self.perms, self.depth, self.exp_ms, label=label
        )


@frozen
class HelperRevocation:
    """A decision to revoke node *helper*'s temporary permission to work on tasks below *swarm*."""

    helper: NodeKey
    swarm: WorknodeId
    grant: bytes

    def request(self, number: int) -> Revoke:
        """Return the request that revokes this helper's grant."""
        return Revoke(number, (self.grant,), None, _WITHDRAWN)


def _is_plain(authority: Authority) -> bool:
    """Whether a grant has no caveat on writing."""
    return authority.denied is None and {*authority.caveats} <= {READS_SCOPES}


def is_helper_grant(authority: Authority) -> bool:
    """Whether a grant looks like a helper's: few permissions, temporary, not delegable."""
    return (
        _is_plain(authority)
        and not authority.perms & ~HELPER_PERMS
        and authority.max_depth <= authority.rank
        and authority.exp_ms < NEVER_MS
    )


@frozen
class Permissions:
    """Queries on what each member of the mesh may do at one instant, as one replica knows it."""

    store: Store
    ledger: Ledger
    wall_ms: int

    def of(self, member: NodeKey) -> Iterator[Authority]:
        """Yield the grants that *member* can use now, except those with caveats on writing."""
        ledger = self.ledger
        if ledger.is_current_root(member) and (root := ledger.authority(b"", member)) is not None:
            yield root
        for leaf, authority in ledger.grants_to(member):
            if (
                _is_plain(authority)
                and authority.akind == MEMBER
                and authority.nbf_ms <= self.wall_ms < authority.exp_ms
                and not ledger.cuts_of(leaf)
            ):
                yield authority

    def on(self, member: NodeKey, node: WorknodeId, perms: int) -> list[Authority]:
        """Return the member's grants that allow all of *perms* on the item *node*."""
        origins = self.store.authorization_origins()
        return [
            authority
            for authority in self.of(member)
            if not perms & ~authority.perms
            and origins.missing_ancestor(node, frozenset(authority.scopes))[0]
        ]

    def reads(self, member: NodeKey, swarm: WorknodeId) -> bool:
        """Whether *member* may read *swarm*, and not just as its helper."""
        if not self.ledger.links.has_restricted:
            return True
        origins = self.store.authorization_origins()
        return any(
            grant.perms & READ or (grant.reads and origins.is_within(swarm, grant.scopes))
            for grant in self.of(member)
            if not is_helper_grant(grant)
        )

    def own_grant(self, member: NodeKey) -> Authority | None:
        """Return the longest-lasting grant that lets the member claim tasks, not as a helper."""
        own = (
            authority
            for authority in self.of(member)
            if authority.perms & CLAIM and not is_helper_grant(authority)
        )
        return max(own, key=lambda authority: authority.exp_ms, default=None)

    def opt_in(self, swarm: WorknodeId) -> RegisterCell | None:
        """Return the swarm's opt-in to helpers, if it is on and its author may delegate there."""
        cell = self.store.register(swarm, NS_PLAIN, OPT_IN)
        if cell is None or cell.value is not True:
            return None
        author = self.store.order(dot_entry(cell.dot))[0]
        return cell if self.on(author, swarm, DELEGATE) else None

    def offer(self, delegator: NodeKey, helper: NodeKey, swarm: WorknodeId) -> HelperGrant | None:
        """Return the grant that *delegator* could issue now; None if not allowed or not yet due."""
        opt_in = self.opt_in(swarm)
        own_grant = self.own_grant(helper)
        if opt_in is None or own_grant is None or self._is_barred(helper, swarm, opt_in.hlc):
            return None
        if not self.reads(helper, swarm):
            return None
        perms = HELPER_PERMS & own_grant.perms
        eligible = [
            authority
            for authority in self.on(delegator, swarm, perms & ~READ | DELEGATE)
            if _has_depth(authority)
        ]
        issuer = min(eligible, key=lambda authority: authority.rank, default=None)
        if issuer is None:
            return None
        exp_ms = min(self.wall_ms + GRANT_MS, own_grant.exp_ms, issuer.exp_ms)
        current_ms = max(
            (authority.exp_ms for authority in self.on(helper, swarm, CLAIM)), default=None
        )
        if current_ms is not None and exp_ms < current_ms + GRANT_MS // 2:
            return None
        return HelperGrant(helper, swarm, perms, issuer.rank + 1, exp_ms)

    def _is_barred(self, helper: NodeKey, swarm: WorknodeId, opt_in_hlc: int) -> bool:
        """Whether a person has revoked the helper's grant for this swarm since it last opted in."""
        return any(
            cut.header.hlc > opt_in_hlc and cut.cut is not None and cut.cut.text != _WITHDRAWN
            for leaf, authority in self.ledger.grants_to(helper)
            if swarm in authority.scopes
            for cut in self.ledger.cuts_of(leaf)
        )


def _has_depth(authority: Authority) -> bool:
    return authority.rank < authority.max_depth and authority.bars_authority_entries() is None


@define
class Delegation:
    """Decides which idle nodes get, or lose, temporary access to a busy swarm's tasks."""

    backlog: Backlog
    #: Items that have the opt-in register, and those not yet checked for it.
    _opted_in: set[WorknodeId] = field(factory=set)
    _changed: set[WorknodeId] | None = None
    #: When each unanswered request was first seen, in monotonic ms.
    _since_ms: dict[tuple[NodeKey, WorknodeId], int] = field(factory=dict)

    def decide(
        self, ledger: Ledger, beats: Beats, now: Now
    ) -> list[HelperGrant | HelperRevocation]:
        """Return the grants to issue or revoke now. Any not carried out are returned again."""
        permissions = Permissions(self.backlog.store, ledger, now.wall_ms)
        own = beats.signer.public
        alive = beats.alive(now)
        swarms = self._swarms()
        due: list[HelperGrant | HelperRevocation] = []
        waiting, self._since_ms = self._since_ms, {}
        for helper in sorted(alive):
            due += self._withdrawals(permissions, own, helper)
            for swarm in swarms:
                grant = permissions.offer(own, helper, swarm)
                if grant is None or not self._is_needed(beats, helper, swarm, now):
                    continue
                since_ms = self._since_ms[helper, swarm] = waiting.get((helper, swarm), now.mono_ms)
                ahead = sum(
                    weight(other, helper) < weight(own, helper)
                    and permissions.offer(other, helper, swarm) is not None
                    for other in alive
                )
                if now.mono_ms >= since_ms + STAGGER_MS * min(ahead, STAGGER_STEPS_MAX):
                    due.append(grant)
        return due

    def expected(self, ledger: Ledger, beats: Beats, now: Now) -> list[WorknodeId]:
        """Return the swarms with ready tasks that a live peer should soon let this node help."""
        permissions = Permissions(self.backlog.store, ledger, now.wall_ms)
        own = beats.signer.public
        return [
            swarm
            for swarm in self._swarms()
            if not permissions.on(own, swarm, CLAIM)
            and any(permissions.offer(other, own, swarm) for other in beats.alive(now))
            and self._has_work_for(beats.region, swarm, now)
        ]

    def _swarms(self) -> list[WorknodeId]:
        """
        Return the swarms whose setting to accept helpers was ever written.

        Cost: O(items changed since the last call).
        """
        backlog = self.backlog
        store = self.backlog.store
        if self._changed is None:
            self._changed = store.follow_rarely()
            self._changed.update(store.unfinished_with(OPT_IN))
        backlog.refresh()
        changed = store.notable(self._changed)
        self._changed.clear()
        for node in changed:
            row = backlog.row(node) if store.register(node, NS_PLAIN, OPT_IN) else None
            if row and not row.is_task:
                self._opted_in.add(node)
        return sorted(self._opted_in)

    def _is_needed(self, beats: Beats, helper: NodeKey, swarm: WorknodeId, now: Now) -> bool:
        beat = beats.last_beat(helper)
        is_asking = beat is not None and beat.idle and self._has_work_for(beat.region, swarm, now)
        return is_asking or self._is_working(helper, swarm)

    def _has_work_for(self, region: str, swarm: WorknodeId, now: Now) -> bool:
        """Whether *region* is set and differs from the swarm's, and the swarm has a ready task."""
        swarm_region = self.backlog.region(swarm)
        if region in {"", swarm_region}:
            return False
        return self._any_within(swarm, self.backlog.search.ready(now.wall_ms, (swarm_region,)))

    def _is_working(self, helper: NodeKey, swarm: WorknodeId) -> bool:
        return self._any_within(swarm, self.backlog.claims.tasks((helper,)))

    def _any_within(self, swarm: WorknodeId, tasks: Iterator[WorknodeId]) -> bool:
        origins = self.backlog.store.authorization_origins()
        scope = frozenset((swarm,))
        return any(origins.missing_ancestor(task, scope)[0] for task in tasks)

    def _withdrawals(
        self, permissions: Permissions, own: NodeKey, helper: NodeKey
    ) -> Iterator[HelperRevocation]:
        for authority in filter(is_helper_grant, permissions.of(helper)):
            if permissions.ledger.links.acts[authority.leaf].header.author != own:
                continue
            swarm = authority.scopes[0]
            # After an opt-out the helper may finish its tasks: it could not even release them.
            has_ended = permissions.opt_in(swarm) is None and not self._is_working(helper, swarm)
            is_fit = permissions.own_grant(helper) is not None and permissions.reads(helper, swarm)
            if has_ended or not is_fit:
                yield HelperRevocation(helper, swarm, authority.leaf)
