"""
Selection of the grant for a local write, and the grants of this node's sessions.

A named session gets its own grant when it first writes under one of the node's grants, with the
same permissions except delegation. If none can be issued, it uses the node's grant.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from copy import copy
from itertools import chain, islice, tee
from typing import Final

from attrs import evolve

from capability.authority import Authority, widens
from capability.bodies import MEMBER, SESSION, Grant
from capability.entry import KIND_GRANT, LANE_AUTHORITY, LANE_DATA, Header
from capability.ids import ZERO_ID, NodeKey, WorknodeId
from capability.keys import SeedSigner
from capability.links import AuthorityEntry
from capability.ops import Create, Op
from capability.permissions import DELEGATE
from capability.verdict import Verdict
from crdt.classes import define, field
from crdt.hlc import COUNTER_BITS, milliseconds
from mesh.core.errors import Denied
from mesh.core.inputs import Now
from mesh.core.status_texts import LOG_ENDED
from mesh.replica.state.authorize import authorize_op
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.rejections import describe_rejection
from mesh.replica.write.genesis import META_JOIN_SEED
from mesh.replica.write.grants import label_of, may_issue, revoked_by, session_grant, session_of
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.store import Origins
from mesh.worknode.syntax.text import id_text
from mesh.worknode.system.node_profile import profile_name
from mesh.worknode.system.roles import roles_of

#: Errors for a log that has ended (docs/development/formats/log.md, rule 3): peers accept no more.
ENDED: Final = f"{LOG_ENDED}: too many of its entries are invalid"
FULL: Final = "this node has reached its limit of grants and pins"
#: How a revoked node can rejoin.
REVOKED_HINT: Final = (
    "later writes are invalid; if this is a mistake, get a ticket from `mesh invite`, then run: "
    "mesh down, mesh doctor --repair --ticket TICKET, mesh up"
)
#: Named sessions that get their own grant; later ones use the node's. A machine runs tens.
SESSIONS_MAX: Final = 1_024
#: Grants to this node that are tried in search of a chain short enough to present. An estimate.
MEMBERSHIPS_MAX: Final = 16
_KEY_DIGITS: Final = 8
_OUTSIDE_HINT: Final = (
    "this machine was invited for a subtree: work within that, as with `under`, or leave this to a "
    "member with rights there"
)
#: The roles that a refusal may suggest, by increasing permissions.
_SUGGESTED_ROLES: Final = ("worker", "member", "coordinator", "root")


def _is_confined(issued: AuthorityEntry) -> bool:
    """Whether a session's grant covers less of the tree than its node's grant."""
    return (
        issued.under is not None
        and issued.confers is not None
        and set(issued.confers.scopes) != set(issued.under.scopes)
    )


def _has_role(issued: AuthorityEntry) -> bool:
    """
    Whether a session's grant withholds any of its node's permissions.

    The permission to delegate is not counted, because sessions do not get it by default.
    """
    if issued.under is None or issued.confers is None:
        return False
    is_runner = issued.confers.runs_only and not issued.under.runs_only
    return is_runner or bool(issued.under.perms & ~issued.confers.perms & ~DELEGATE)


def restricting(issued_grants: Sequence[AuthorityEntry]) -> list[AuthorityEntry]:
    """Return those of a session's grants to which it is limited; none if it may do as its node."""
    confined = [issued for issued in issued_grants if _is_confined(issued)]
    # Of several roles, the latest counts.
    return confined or [issued for issued in issued_grants if _has_role(issued)][-1:]


def _existing_item(op: Op, draft: Sequence[Op]) -> WorknodeId:
    """Return the item that *op* writes to, or its nearest ancestor that *draft* does not create."""
    item = op.node
    for other in reversed(draft):
        if other.node == item and isinstance(other.payload, Create):
            item = other.payload.parent
    return item


@define
class SessionGrants:
    """Chooses the grant that authorizes each write by this node or one of its sessions."""

    entry_store: EntryStore
    author: NodeKey
    #: How many grants to this node have been indexed; among them, those issued by its ticket's key
    #: and those that it issued to its sessions.
    _seen: int = 0
    _joined: list[AuthorityEntry] = field(factory=list)
    _sessions: dict[bytes, list[AuthorityEntry]] = field(factory=dict)
    #: The cached grant to present, and the candidates from which it was chosen.
    _presented: bytes = b""
    _presented_from: tuple[tuple[bytes, Authority], ...] = ()
    _ticket: bytes = field(init=False)
    #: The cached `unrevoked` grants of each session, and the `authority_version` they are for.
    by_session: dict[bytes, Iterator[Authority]] = field(factory=dict)
    _cached_for: object = None

    def __attrs_post_init__(self) -> None:
        seed = self.entry_store.reader.meta(META_JOIN_SEED)
        self._ticket = SeedSigner(seed).public if seed else b""

    def tip(self, lane: int) -> tuple[int, bytes]:
        """Return the last (seq, entry id) of one of this node's lanes."""
        own_log = self.entry_store.ledger.lane(self.author, lane)
        return own_log.tip if own_log is not None else (0, self.entry_store.ledger.mesh_id)

    def has_forked(self, lane: int) -> bool:
        """Whether one of this node's lanes has forked, which invalidates new entries."""
        own_log = self.entry_store.ledger.lane(self.author, lane)
        return own_log is not None and own_log.fork_seq is not None

    def end_reason(self, lane: int) -> str:
        """Return why peers accept no more entries in one of this node's lanes; empty if they do."""
        if lane == LANE_DATA:
            return ENDED if self.entry_store.ledger.end(self.author, lane) is not None else ""
        return FULL if self.tip(lane)[0] >= self.entry_store.ledger.authority_seq_max else ""

    def stamp_ms(self, now: Now) -> int:
        """Return the millisecond part of the HLC timestamp that a new entry would get."""
        return milliseconds(max(self.entry_store.clock.last + 1, now.wall_ms << COUNTER_BITS))

    def candidates(self, session: bytes, now: Now) -> list[Authority]:
        """Return the grants that a session can write under now: its own, then the node's."""
        return list(self._unexpired(session, now))

    def _unexpired(self, session: bytes, now: Now) -> Iterator[Authority]:
        stamp_ms = self.stamp_ms(now)
        for candidate in self.cached(session):
            if candidate.nbf_ms <= stamp_ms < candidate.exp_ms:
                yield candidate

    def cached(self, session: bytes) -> Iterator[Authority]:
        """Return what `unrevoked` would, which is derived again only after a change of rights."""
        version = self.entry_store.ledger.authority_version, self.author
        if version != self._cached_for or len(self.by_session) > SESSIONS_MAX:
            self.by_session = {}
            self._cached_for = version
        if session not in self.by_session:
            (self.by_session[session],) = tee(self.unrevoked(session), 1)
        # A copy of a `tee` shares what any copy has produced, and is still lazy.
        return copy(self.by_session[session])

    def unrevoked(self, session: bytes) -> Iterable[Authority]:
        """Return the grants that a session can write under, whatever their periods."""
        ledger = self.entry_store.ledger
        root = ledger.authority(b"", self.author) if ledger.is_current_root(self.author) else None
        issued_grants = self._of_session(session) if session else ()
        if any(self._is_revoked(issued) for issued in issued_grants):
            return ()  # Falling back to the node's grant would defeat the revocation.
        narrow = restricting(issued_grants)
        own = self._valid_authorities(narrow or issued_grants)
        # A session limited to a subtree or a role must not fall back to the node's permissions.
        others = () if narrow else chain(() if root is None else (root,), self._of_node())
        return chain(own, others)

    def has_full_scope(self, session: bytes) -> bool:
        """Whether a session has a grant that covers as much of the tree as its node's."""
        return any(not _is_confined(issued) for issued in self._of_session(session))

    def _of_node(self) -> Iterator[Authority]:
        """
        Yield the valid grants to this node itself, as opposed to its sessions.

        The grant from its ticket comes first, then the others in arrival order, so that the node
        does not depend on a grant that another member controls. They are produced lazily, because
        any member can issue more.
        """
        self._index_new_grants()
        granted = self.entry_store.ledger.grants_held(self.author)
        others = (issued for issued in granted if issued.header.author != self._ticket)
        return (
            candidate
            for candidate in self._valid_authorities(chain(self._joined, others))
            if candidate.akind != SESSION
        )

    def _of_session(self, session: bytes) -> Sequence[AuthorityEntry]:
        """Return the grants that this node has issued to one of its sessions."""
        self._index_new_grants()
        return self._sessions.get(session, ())

    def _valid_authorities(self, granted: Iterable[AuthorityEntry]) -> Iterator[Authority]:
        """Yield the effective permissions of those grants that are valid and unrevoked."""
        cuts_of = self.entry_store.ledger.cuts_of
        return (
            a.confers for a in granted if a.counts and a.confers is not None and not cuts_of(a.id)
        )

    def _is_revoked(self, issued: AuthorityEntry) -> bool:
        """Whether this grant was revoked directly, rather than through a parent grant."""
        cuts = self.entry_store.ledger.cuts_of(issued.id)
        return any(cut.cut is not None and cut.cut.target == issued.id for cut in cuts)

    def _index_new_grants(self) -> None:
        """Index the grants to this node that have arrived since the last call."""
        granted = self.entry_store.ledger.grants_held(self.author)
        for issued in granted[self._seen :]:
            by = issued.header.author
            if by == self._ticket:
                self._joined.append(issued)
            # Only session grants that this node issued confer any authority.
            if by == self.author and issued.grant is not None and issued.grant.akind == SESSION:
                self._sessions.setdefault(session_of(issued.grant), []).append(issued)
        self._seen = len(granted)

    def membership(self) -> bytes:
        """
        Return the id of the grant that proves this node's membership to peers; empty if none.

        Any member can issue a short-lived or narrow grant to this key, so the one that lasts
        longest is chosen; a tie goes to the one from its ticket. Cost: O(1) until the valid grants
        change.
        """
        counting = self.entry_store.ledger.grants_to(self.author)
        if counting is not self._presented_from:
            member_grants = (e for e in self._of_node() if e.akind == MEMBER and e.reads)
            longest = max(member_grants, key=lambda candidate: candidate.exp_ms, default=None)
            self._presented_from = counting
            self._presented = longest.leaf if longest is not None else b""
        return self._presented

    def memberships(self) -> list[bytes]:
        """
        Return the ids of up to `MEMBERSHIPS_MAX` membership grants of this node.

        They are ordered by expiry, latest first.
        """
        member_grants = (e for e in self._of_node() if e.akind == MEMBER and e.reads)
        first = sorted(
            islice(member_grants, MEMBERSHIPS_MAX), key=lambda candidate: -candidate.exp_ms
        )
        return [candidate.leaf for candidate in first]

    def covering(
        self, draft: Sequence[Op], session: bytes, now: Now, *, origins: Origins, ahead: int = 0
    ) -> Authority:
        """
        Return a grant of this node or session that covers *draft*, even *ahead* entries later.

        Raises:
            Denied: There is none. The message gives the reason for the last grant tried.
        """
        reason = "this node has no valid grant"
        refused = tried = None
        for authority in self._unexpired(session, now):
            refusal = self._first_refusal(draft, authority, session, origins, ahead)
            if refusal is None:
                return authority
            refused, reason = refusal
            tried = authority
        if (cut := self.revocation(session)) is not None:
            raise Denied.of_grants(revoked_by(self.entry_store.ledger, cut), hint=REVOKED_HINT)
        if refused is None or tried is None:
            hint = self.grant_hint()
        else:
            role = self._sufficient_role(draft, tried, session, origins)
            hint = self.grant_hint(_existing_item(refused, draft), role)
        raise Denied.of_grants(f"permission denied: {describe_rejection(reason)}", hint=hint)

    def _sufficient_role(
        self, draft: Sequence[Op], tried: Authority, session: bytes, origins: Origins
    ) -> str:
        """Return the least role that allows *draft*; the first if no role would help."""
        store = self.entry_store.store
        roles = roles_of(store)
        for name in _SUGGESTED_ROLES:
            granted = evolve(tried, perms=roles[name].perms, scopes=(store.root,), caveats=())
            if self._first_refusal(draft, granted, session, origins, 0) is None:
                return name
        return _SUGGESTED_ROLES[0]

    def grant_hint(self, item: WorknodeId | None = None, role: str = _SUGGESTED_ROLES[0]) -> str:
        """
        Return how this node can get *role* on *item*, or else in all that it has been given.

        For a restricted node, it advises no other subtree than one task's, and only for a day.
        """
        store = self.entry_store.store
        scopes = tuple(scope for grant in self._of_node() for scope in grant.scopes)
        limit: list[str] = []
        if (
            scopes
            and store.root not in scopes
            and not self.entry_store.ledger.is_current_root(self.author)
        ):
            item = item or scopes[0]
            if not store.authorization_origins().is_within(item, scopes):
                creation = store.creation(item)
                if creation is None or creation[1].kind not in CLAIMABLE:
                    return _OUTSIDE_HINT
                limit = ["--ttl", "1d"]
        name = profile_name(store, self.author) or label_of(self.entry_store.ledger, self.author)
        words = ["mesh", "grant", name or self.author.hex()[:_KEY_DIGITS]]
        if item is not None and item != store.root:
            words.append(id_text(item))
        command = shlex.join([*words, "--role", role, *limit])
        return f"ask an administrator of the mesh for the permission: {command}"

    def revocation_reason(self) -> str:
        """Describe who revoked this node's access, when and why; empty if it is not revoked."""
        cut = self.revocation()
        return "" if cut is None else revoked_by(self.entry_store.ledger, cut)

    def revocation(self, session: bytes = b"") -> AuthorityEntry | None:
        """Return the first revocation that stops this node or session from writing, if any."""
        ledger = self.entry_store.ledger
        if ledger.is_retired_root(self.author):
            return ledger.rotation
        issued_grants: Iterable[AuthorityEntry] = [
            issued for issued in self._of_session(session) if self._is_revoked(issued)
        ]
        is_member = ledger.is_current_root(self.author) or any(self._of_node())
        if not is_member:
            issued_grants = ledger.grants_held(self.author)
        cuts = (
            cut for issued in issued_grants if issued.counts for cut in ledger.cuts_of(issued.id)
        )
        return next(cuts, None)

    def _first_refusal(
        self,
        draft: Sequence[Op],
        authority: Authority,
        session: bytes,
        origins: Origins,
        ahead: int,
    ) -> tuple[Op, str] | None:
        # Only a seq caveat depends on how many entries are sealed first, which is not known yet.
        seq = self.tip(LANE_DATA)[0] + 1 + ahead
        for op in draft:
            result = authorize_op(
                op,
                authority=authority,
                author=self.author,
                session=session,
                seq=seq,
                origins=origins,
            )
            if result.verdict is not Verdict.COUNTS:
                return op, result.reason
        return None

    def needed_grant(self, under: Authority, session: bytes, name: str, now: Now) -> Grant | None:
        """
        Return the grant to issue to a named session, delegated from the node's grant *under*.

        None if the session needs no grant of its own, or none can be issued.
        """
        if not session or under.akind == SESSION or not may_issue(under, 0):
            return None
        if self.has_forked(LANE_AUTHORITY) or self.end_reason(LANE_AUTHORITY):
            return None
        if not self._of_session(session) and len(self._sessions) >= SESSIONS_MAX:
            return None
        grant = session_grant(under, self.author, session, name)
        return grant if self.may_delegate(under, grant, now) else None

    def may_delegate(self, under: Authority, grant: Grant, now: Now) -> bool:
        """Whether the caveats of the whole chain of *under* allow issuing *grant* now."""
        seq, prev = self.tip(LANE_AUTHORITY)
        hlc = self.stamp_ms(now) << COUNTER_BITS
        header = Header(
            self.author, LANE_AUTHORITY, seq + 1, prev, hlc, KIND_GRANT, under.leaf, 0, ZERO_ID
        )
        return widens(under, grant, header) is None
