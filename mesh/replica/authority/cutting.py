"""
The entries that carry out a revocation.

One cut names at most `PIN_ROWS_MAX` keys, and voids all that the others have written. So if more
keys have written under a grant, the revoker first adopts the valid entries of those that are left
out. It does so under a temporary grant to itself with their permissions, so that no operation
becomes valid that was refused before. An adoption needs a valid grant to the author, who therefore
gets one without permissions.

Source: docs/development/formats/log.md, rules 11 and 12.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from attrs import evolve

from capability.authority import Authority
from capability.bodies import JOIN, MEMBER, Grant, PinRow, Scope, Tip
from capability.entry import KIND_ADOPT, KIND_GRANT, KIND_REVOKE, LANE_DATA
from capability.ids import NodeKey, WorknodeId
from capability.limits import ADOPTS_MAX, PIN_ROWS_MAX
from capability.permissions import DELEGATE, EXECUTE, REVOKE
from capability.reserved import REASON_ONE_ITEM, Adopt, Adoption, Cut
from capability.verdict import Verdict
from crdt.classes import frozen
from mesh.core.errors import Denied
from mesh.core.inputs import IssueGrant
from mesh.replica.authority.adopt import ranges_of
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.write.grants import grant_under, label_of

if TYPE_CHECKING:
    from mesh.replica.authority.revoke import RevocationPlan

#: Appends a kind and a body under a leaf to the revoker's authority lane, and returns the new tip.
Sign = Callable[[int, bytes, bytes], Tip]
#: Permissions and scopes.
_Rights = tuple[int, tuple[WorknodeId, ...]]


@frozen
class _Rescue:
    """Entries that were written with the same rights, and the grant under which to adopt them."""

    grant: Grant
    names: dict[NodeKey, str]
    ranges: list[Adoption]

    def sign(self, sign: Sign, leaf: bytes, reason: str) -> None:
        tip = _, own = sign(KIND_GRANT, self.grant.encode(), leaf)
        scopes = tuple(Scope(at, (), scope.id) for at, scope in enumerate(self.grant.scopes))
        for author, name in self.names.items():
            empty = evolve(self.grant, audience=author, scopes=scopes, perms=0, label=name)
            sign(KIND_GRANT, empty.encode(), own)
        for at in range(0, len(self.ranges), ADOPTS_MAX):
            tip = sign(KIND_ADOPT, Adopt(tuple(self.ranges[at : at + ADOPTS_MAX])).encode(), own)
        rows = (PinRow(self.grant.audience, tip, None),)
        sign(KIND_REVOKE, Cut(own, (), rows, 0, reason).encode(), leaf)


@frozen
class PreparedCut:
    """A revocation that has been checked, and is yet to be signed."""

    body: bytes
    leaf: bytes
    reason: str
    rescues: Sequence[_Rescue]

    def sign(self, sign: Sign) -> bytes:
        """Return the cut's id. It comes last, so that no replica voids any work in between."""
        for rescue in self.rescues:
            rescue.sign(sign, self.leaf, self.reason)
        return sign(KIND_REVOKE, self.body, self.leaf)[1]


def prepare_cut(
    entry_store: EntryStore,
    plan: RevocationPlan,
    revoker: NodeKey,
    by: Authority,
    reason: str,
    *,
    is_for_one_item: bool = False,
) -> PreparedCut:
    """
    Prepare the revocation *plan* under the grant *by*.

    Raises:
        Denied: It needs adoptions, for which *by* lacks permissions.
        FormError: The reason is too long.
    """
    rows = plan.rows
    rescues = []
    if len(rows) > PIN_ROWS_MAX:
        ledger = entry_store.ledger
        named = _named_keys(entry_store, plan)
        rows = tuple(row for row in rows if row.author in named)
        for (perms, scopes), entries in sorted(_left_out(entry_store, plan, named).items()):
            request = IssueGrant(0, revoker, MEMBER, scopes, perms, by.max_depth, by.exp_ms)
            grant = grant_under(by, request, entry_store.store)
            if grant is None or by.rank + 2 > by.max_depth:
                raise Denied(
                    f"{len(plan.rows)} keys have written under this grant, and to keep their work "
                    "this node would have to be able to delegate their permissions",
                    hint="ask the node that invited that member, or the founder of the mesh",
                )
            ranges = ranges_of(entry_store, entries)
            names = {row.author: label_of(ledger, row.author) for row in ranges}
            rescues.append(_Rescue(evolve(grant, label=label_of(ledger, revoker)), names, ranges))
    code = REASON_ONE_ITEM if is_for_one_item else 0
    return PreparedCut(Cut(plan.grant, (), rows, code, reason).encode(), by.leaf, reason, rescues)


def _conferred(entry_store: EntryStore, plan: RevocationPlan) -> list[Authority]:
    acts = entry_store.ledger.links.acts
    return list(filter(None, (acts[grant].confers for grant in sorted(plan.grants))))


def _keys_on_chain(grant: Authority | None, plan: RevocationPlan) -> set[NodeKey]:
    """Return the keys that the cut must name for an entry under *grant* to stay valid."""
    keys = set()
    while grant is not None and grant.leaf in plan.grants:
        keys.add(grant.audience)
        grant = grant.parent
    return keys


def _named_keys(entry_store: EntryStore, plan: RevocationPlan) -> set[NodeKey]:
    """Choose the cut's keys: first those with entries that nobody can adopt, then the busiest."""
    ledger = entry_store.ledger
    named = set[NodeKey]()

    def importance(grant: Authority) -> tuple[bool, bool, int]:
        lane = ledger.lane(grant.audience, LANE_DATA)
        is_forked = lane is not None and lane.fork_seq is not None
        has_decided = any(act.grant is None for act in ledger.links.issued_under(grant.leaf))
        return is_forked or has_decided, grant.akind != JOIN, len(lane or ())

    for grant in sorted(_conferred(entry_store, plan), key=importance, reverse=True):
        if len(named) + len(more := _keys_on_chain(grant, plan) - named) <= PIN_ROWS_MAX:
            named |= more
    return named


def _left_out(
    entry_store: EntryStore, plan: RevocationPlan, named: set[NodeKey]
) -> dict[_Rights, list[int]]:
    """Return the data entries that the plan keeps, but a cut with the keys *named* would void."""
    table = entry_store.table
    lost = set(plan.lost)
    found: dict[_Rights, list[int]] = defaultdict(list)
    for grant in _conferred(entry_store, plan):
        for n in () if _keys_on_chain(grant, plan) <= named else table.citing(grant.leaf):
            if (
                table.lanes[n] == LANE_DATA
                and table.verdicts[n] == Verdict.COUNTS
                and n not in lost
            ):
                # No operation needs these two permissions, which the revoker may lack.
                found[grant.perms & ~(EXECUTE | REVOKE) | DELEGATE, grant.scopes].append(n)
    return found
