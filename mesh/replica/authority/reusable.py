"""
Reusable tickets: their records, and the ordinary tickets that members issue in exchange.

The *record* is a join grant that allows no use, to a hash of the ticket's key. It confers nothing,
but the ledger decides whether its author may delegate those rights, and whether it is revoked. An
*admitter* issues an ordinary ticket under its own grant, and names the record in that ticket's
label.

Source: docs/development/formats/log.md §Reusable ticket.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator
from typing import Final

from capability.authority import Authority
from capability.bodies import (
    CAVEAT_CHILD_PERMS,
    CAVEAT_GRANTS,
    CAVEAT_ISSUE_BEFORE,
    JOIN,
    READS_SCOPES,
    RUNS_ONLY,
)
from capability.ids import NodeKey, WorknodeId
from capability.ledger import Ledger
from capability.limits import NEVER_MS
from capability.links import AuthorityEntry
from capability.permissions import DELEGATE, EXECUTE, REVOKE
from capability.values import Value
from crdt.classes import frozen
from crdt.hlc import milliseconds
from mesh.replica.transient import EPHEMERAL
from mesh.replica.write.grants import may_issue, revoked_by, scopes_under
from mesh.worknode.state.store import Store
from mesh.worknode.syntax.text import iso

#: An ephemeral member's grant lasts as long as its ticket did, but at least for a long job.
GRANT_MS_MIN: Final = 86_400_000
#: No bearer gets these. Its rank follows from its admitter, so it might outrank its inviter.
WITHHELD: Final = DELEGATE | REVOKE
#: With these, a label has 64 bytes at most.
_ID_BYTES: Final = 16
_ROLE_BYTES: Final = 15
_RECORD_IN_LABEL: Final = re.compile(r" via ([0-9a-f]{32})")


@frozen
class Terms:
    """
    What a ticket offers.

    Attributes:
        before_ms: It admits nobody from this time on.
        exp_ms: When the new member's grant expires.
    """

    scopes: tuple[WorknodeId, ...]
    perms: int
    label: str
    before_ms: int
    exp_ms: int = NEVER_MS
    caveats: tuple[tuple[int, Value], ...] = ()


@frozen
class Reusable:
    """The record of a reusable ticket, valid or not."""

    act: AuthorityEntry
    terms: Terms

    @classmethod
    def of(cls, act: AuthorityEntry) -> Reusable | None:
        """Read an authority entry; None if it is no such record."""
        grant = act.grant
        if grant is None or grant.akind != JOIN or grant.caveat(CAVEAT_GRANTS) != 0:
            return None
        mask = grant.caveat(CAVEAT_CHILD_PERMS)
        before_ms = grant.caveat(CAVEAT_ISSUE_BEFORE)
        if type(mask) is not int or type(before_ms) is not int:
            return None
        scopes = tuple(scope.id for scope in grant.scopes)
        perms = grant.perms & mask & ~WITHHELD
        before_ms = max(0, min(before_ms, grant.exp_ms))
        caveats = tuple(it for it in (RUNS_ONLY, READS_SCOPES) if it in grant.caveats)
        return cls(act, Terms(scopes, perms, grant.label, before_ms, grant.exp_ms, caveats))

    @property
    def role(self) -> str:
        return self.terms.label.removesuffix(EPHEMERAL)

    @property
    def is_ephemeral(self) -> bool:
        return self.terms.label.endswith(EPHEMERAL)

    def refusal(self, ledger: Ledger, now_ms: int) -> str:
        """Return why the ticket admits nobody now; empty if it does."""
        if cuts := ledger.cuts_of(self.act.id):
            return f"the ticket or its inviter was revoked: {revoked_by(ledger, cuts[0])}"
        if ledger.is_retired_root(self.act.header.author):
            return "the ticket is the founder's, whose key `mesh recover` has replaced"
        granted = self.act.confers if self.act.counts else None
        if (
            granted is None
            # The admitter's grant would shed these conditions.
            or any(it not in self.terms.caveats for it in granted.caveats)
            or granted.nbf_ms > now_ms
            or not may_issue(granted, self.terms.perms)
        ):
            return "the ticket's inviter may not delegate its permissions"
        if now_ms >= self.terms.before_ms:
            return f"the ticket expired at {iso(self.terms.before_ms)}"
        return ""

    def has_lost_inviter(self, ledger: Ledger) -> bool:
        """Whether the grant under which it was recorded is revoked, and not just the ticket."""
        return not self.act.counts or bool(ledger.cuts_of(self.act.header.leaf))

    def exchanged(self, now_ms: int, valid_ms: int) -> Terms:
        """Return the terms of the ordinary ticket for a machine that joins now."""
        terms = self.terms
        role = self.role.encode()[:_ROLE_BYTES].decode(errors="ignore")
        label = f"{role} via {self.act.id[:_ID_BYTES].hex()}"
        exp_ms = terms.exp_ms
        if self.is_ephemeral:
            lifetime_ms = max(GRANT_MS_MIN, terms.before_ms - milliseconds(self.act.header.hlc))
            label = label + EPHEMERAL
            exp_ms = min(exp_ms, now_ms + lifetime_ms)
        return Terms(terms.scopes, terms.perms, label, now_ms + valid_ms, exp_ms, terms.caveats)

    def may_be_admitted_under(self, authority: Authority, store: Store) -> bool:
        """Whether a grant allows the two delegations that admit a bearer of this ticket."""
        return (
            may_issue(authority, self.terms.perms & ~EXECUTE)
            and authority.rank + 2 <= authority.max_depth
            and scopes_under(authority, self.terms.scopes, store) is not None
        )


def reusable_tickets(ledger: Ledger) -> list[Reusable]:
    """Return all records. Cost: O(authority entries)."""
    return list(filter(None, map(Reusable.of, ledger.links.acts.values())))


def exchanged_for(
    ledger: Ledger, tickets: Iterable[Reusable], *, with_revoked: bool = False
) -> Iterator[AuthorityEntry]:
    """Yield the grants of the ordinary tickets that were issued for *tickets*."""
    ids = {ticket.act.id[:_ID_BYTES].hex() for ticket in tickets}
    for act in ledger.links.acts.values() if ids else ():
        if act.grant is not None and act.grant.akind == JOIN and act.counts:
            named = _RECORD_IN_LABEL.search(act.grant.label)
            if named and named[1] in ids and (with_revoked or not ledger.cuts_of(act.id)):
                yield act


def possible_admitters(
    ledger: Ledger, store: Store, tickets: Collection[Reusable], members: Iterable[NodeKey]
) -> Iterator[NodeKey]:
    """Yield those of *members* that may admit machines with one of *tickets*."""
    for key in members:
        grants = [grant for leaf, grant in ledger.grants_to(key) if not ledger.cuts_of(leaf)]
        grants += [ledger.links.root] if ledger.is_current_root(key) else []
        if any(one.may_be_admitted_under(grant, store) for one in tickets for grant in grants):
            yield key
