"""
The index of stored authority entries and the grant chains that they form.

Everything here is monotone: once all links of a chain are stored, the authority that a grant
confers, or the reason why it confers none, never changes. Validity also depends on forks, so the
ledger decides it, as well as which authors are introduced. Data entries are not indexed by id, so a
leaf that names anything but a grant looks missing, and entries that cite it stay undecided.

Source: docs/development/formats/log.md, rules 1 and 2.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

from capability.authority import Authority, derive, root_authority
from capability.bodies import (
    CAVEAT_GRANTS,
    JOIN,
    LIMIT_CHAIN_DEPTH,
    Genesis,
    Grant,
    Pin,
    PinRow,
    Tip,
    decode_genesis,
    decode_grant,
    decode_pin,
)
from capability.entry import (
    KIND_ADOPT,
    KIND_GRANT,
    KIND_PIN,
    KIND_REVOKE,
    KIND_ROTATE,
    KIND_SEAL,
    LANE_AUTHORITY,
    Entry,
    Header,
)
from capability.errors import FormError
from capability.ids import NodeKey, root_worknode
from capability.limits import CHAIN_DEPTH_MAX
from capability.member_scopes import MemberScopes
from capability.reserved import Adopt, Cut, Rotate, decode_adopt, decode_cut, decode_rotate
from capability.verdict import Reason, Verdict
from crdt.classes import define

__all__ = ["AUTHORITY_KINDS", "AuthorityEntry", "Links", "is_missing", "note_above"]

_LAST = 1 << 30
#: Rotations override root keys, whose rank is 0.
ROTATION_RANK: Final = -1
_NO_ROWS: Final[Mapping[NodeKey, PinRow]] = {}
#: The kinds of authority entries that affect other verdicts and are validated here.
AUTHORITY_KINDS: Final = frozenset(
    {KIND_GRANT, KIND_PIN, KIND_REVOKE, KIND_SEAL, KIND_ADOPT, KIND_ROTATE}
)
#: How many uses of an unlimited ticket its inviter confirms with pins. An estimate.
USES_UNBOUNDED_MAX: Final = 1_000


@define(eq=False)
class AuthorityEntry:
    """
    A stored entry of an authority lane, such as a grant, cut or rotation.

    `under` is the authority with which it was written; None if it has none or a parent grant is
    missing. `confers` is a grant's authority, ignoring cuts and forks, and `flaw` is why the entry
    can never be valid. `Ledger` sets `verdict`.
    """

    id: bytes
    header: Header
    grant: Grant | None
    pin: Pin | None
    cut: Cut | None = None
    adopt: Adopt | None = None
    rotate: Rotate | None = None
    under: Authority | None = None
    confers: Authority | None = None
    flaw: Reason | None = None
    #: The rows of a cut or rotation, by author.
    rows: Mapping[NodeKey, PinRow] = _NO_ROWS
    #: Whether the recovery key signed it, so that it replaces the root keys.
    rotates: bool = False
    verdict: Verdict = Verdict.UNDECIDED
    reason: Reason = Reason.LINK_MISSING

    @property
    def rank(self) -> int:
        """The length of this entry's grant chain; huge if it has none."""
        if self.rotates:
            return ROTATION_RANK
        return self.under.rank if self.under is not None else _LAST

    def tip(self, author: NodeKey, lane: int) -> Tip | None:
        """Return the last entry of a lane that this revocation leaves valid, if any."""
        row = self.rows.get(author)
        if row is None:
            return None
        return row.auth if lane == LANE_AUTHORITY else row.data

    @property
    def uses(self) -> int:
        """How many new members may join with the ticket that this grant belongs to."""
        limit = self.grant.caveat(CAVEAT_GRANTS) if self.grant is not None else None
        return limit if type(limit) is int else USES_UNBOUNDED_MAX

    @property
    def is_settled(self) -> bool:
        """Whether the entry's grant chain is complete or known to be invalid."""
        return self.under is not None or self.flaw is not None

    @property
    def counts(self) -> bool:
        """Whether the ledger has found this entry valid."""
        return self.verdict is Verdict.COUNTS


def note_above(least: dict[bytes, int], grant: Authority) -> None:
    """
    Record *grant* in *least*, which maps a grant's id to the lowest rank recorded below it.

    The empty id stands for the root keys. Cost: O(chain).
    """
    for leaf in (b"", *grant.chain[:-1]):
        least[leaf] = min(least.get(leaf, grant.rank), grant.rank)


def is_missing(reason: Reason) -> bool:
    """Whether validation failed only because a grant in the grant chain has not arrived."""
    return reason is Reason.NO_SUCH_GRANT or reason is Reason.LINK_MISSING


class Links:
    """The authority entries of one mesh, by id and by audience."""

    __slots__ = (
        "_above",
        "_by_audience",
        "_by_leaf",
        "_cuts",
        "_invited",
        "_missing",
        "_ranks",
        "acts",
        "genesis",
        "has_restricted",
        "has_runners",
        "root",
        "roots",
        "scopes",
    )

    def __init__(self, mesh_id: bytes) -> None:
        self.genesis: Genesis | None = None
        #: Whether any grant has ever had the caveat `RUNS_ONLY`.
        self.has_runners = False
        #: Whether a restricted grant is known, if only from a peer's hello. Until then, all
        #: members read everything.
        self.has_restricted = False
        self.root = root_authority(mesh_id)
        self.roots: frozenset[NodeKey] = frozenset()
        self.scopes = MemberScopes(root_worknode(mesh_id))
        self.acts: dict[bytes, AuthorityEntry] = {}
        self._by_audience: dict[NodeKey, list[AuthorityEntry]] = {}
        self._by_leaf: dict[bytes, list[AuthorityEntry]] = {}
        # By audience: the ancestors of its grants, each with the lowest rank of those grants.
        self._above: dict[NodeKey, dict[bytes, int]] = {}
        self._ranks: dict[NodeKey, set[int]] = {}
        # Join grants, by issuer and join key.
        self._invited: dict[NodeKey, dict[NodeKey, list[AuthorityEntry]]] = {}
        self._cuts: list[AuthorityEntry] = []
        # Entries by the unresolved link that they cite.
        self._missing: dict[bytes, list[AuthorityEntry]] = {}

    def begin(self, entry: Entry, mesh_id: bytes) -> Genesis:
        """Read the root keys from the genesis. Raises FormError without changing anything."""
        self.genesis = decode_genesis(entry.body)
        depth_max = self.genesis.limit(LIMIT_CHAIN_DEPTH, CHAIN_DEPTH_MAX)
        self.root = root_authority(mesh_id, depth_max=depth_max)
        self.roots = frozenset(self.genesis.roots)
        for key in self.genesis.roots:
            self.scopes.note_root(key)
        return self.genesis

    def add(self, entry: Entry) -> tuple[AuthorityEntry, list[AuthorityEntry]]:
        """
        Store an authority entry. A malformed one is stored as void, so its lane continues.

        Returns:
            The new `AuthorityEntry`, and those that need validation or revalidation, parents first.
            Cost: O(bytes of each).
        """
        act = _read(entry)
        self.acts[act.id] = act
        self._by_leaf.setdefault(act.header.leaf, []).append(act)
        if act.cut is not None:
            self._cuts.append(act)
        if act.grant is not None:
            self._by_audience.setdefault(act.grant.audience, []).append(act)
        queue = [act]
        for waiting in queue:
            self._resolve(waiting)
            if waiting is act or waiting.is_settled:
                # Recheck the entries that cite a new grant even if the grant's chain has a gap: its
                # audience is now known, so entries by any other author are invalid.
                queue += self._missing.pop(waiting.id, ())
            if not waiting.is_settled:
                self._missing.setdefault(waiting.header.leaf, []).append(waiting)
        return act, queue

    def is_root(self, author: NodeKey) -> bool:
        """Whether *author* is a root key or the recovery key."""
        return author in self.roots or (self.genesis is not None and self.genesis.is_root(author))

    def granted_to(self, author: NodeKey) -> Sequence[AuthorityEntry]:
        """Return the stored grants to *author* in arrival order."""
        return self._by_audience.get(author, ())

    def held_by(self, author: NodeKey) -> list[tuple[AuthorityEntry, Authority]]:
        """Return the grants to *author*, valid or not, with the permissions that each confers."""
        return [
            (act, act.confers)
            for act in self._by_audience.get(author, ())
            if act.confers is not None
        ]

    def above(self, author: NodeKey) -> Mapping[bytes, int]:
        """Map each ancestor of a grant to *author* to the lowest rank of such a grant."""
        return self._above.get(author, {})

    def ranks_of(self, author: NodeKey) -> list[int]:
        """Return the lengths of the grant chains that *author* can write under, ascending."""
        ranks = self._ranks.get(author, set())
        if author in self.roots:
            return sorted({0, *ranks})
        return sorted({ROTATION_RANK, 0, *ranks} if self.is_root(author) else ranks)

    def cuts(self) -> list[AuthorityEntry]:
        """Return the valid entries that revoke a grant, in arrival order."""
        return [act for act in self._cuts if act.counts]

    def issued_under(self, grant_id: bytes) -> Sequence[AuthorityEntry]:
        """Return the stored authority entries that cite this grant as their leaf."""
        return self._by_leaf.get(grant_id, ())

    def invited_by(self, author: NodeKey) -> list[tuple[NodeKey, list[AuthorityEntry]]]:
        """Return the keys of the tickets *author* issued, sorted, with their grants."""
        return sorted(self._invited.get(author, {}).items())

    def invitations(self, author: NodeKey, audience: NodeKey) -> Sequence[AuthorityEntry]:
        """Return the grants with which *author* invited one join key."""
        return self._invited[author][audience]

    def audiences(self) -> tuple[NodeKey, ...]:
        """Return the sorted public keys to which any stored grant was issued."""
        return tuple(sorted(self._by_audience))

    def authority_of(self, author: NodeKey, leaf: bytes) -> Authority | Reason:
        """Return what the grant *leaf* allows *author*, ignoring revocation, or why it fails."""
        if not leaf:
            if not self.is_root(author):
                return Reason.NOT_A_ROOT
            return Reason.NEEDS_QUORUM if self.needs_quorum else self.root
        link = self.acts.get(leaf)
        if link is None or link.header.kind != KIND_GRANT:
            return Reason.NO_SUCH_GRANT
        if link.grant is not None and link.grant.audience != author:
            return Reason.NOT_THE_AUDIENCE
        if link.flaw is not None:
            return Reason.GRANT_VOID
        return link.confers or Reason.LINK_MISSING

    @property
    def needs_quorum(self) -> bool:
        """Whether several root keys must sign, so that one alone has no authority."""
        return self.genesis is not None and self.genesis.m > 1

    def _resolve(self, act: AuthorityEntry) -> None:
        if act.flaw is not None:
            return
        authority = self.authority_of(act.header.author, act.header.leaf)
        if isinstance(authority, Reason):
            act.flaw = None if is_missing(authority) else authority
            return
        act.under = authority
        is_own = act.rotate is not None and act.rotate.roots == (act.header.author,)
        act.rotates = is_own and not authority.chain and act.header.author not in self.roots
        if act.grant is not None:
            result = derive(authority, act.grant, header=act.header, grant_id=act.id)
            if isinstance(result, Reason):
                act.flaw = result
            else:
                act.confers = result
                self.scopes.note(result)
                self.has_runners |= result.runs_only
                self.has_restricted |= result.is_restricted
                self._ranks.setdefault(result.audience, set()).add(result.rank)
                note_above(self._above.setdefault(result.audience, {}), result)
                if result.akind == JOIN:
                    invited = self._invited.setdefault(act.header.author, {})
                    invited.setdefault(result.audience, []).append(act)


def _read(entry: Entry) -> AuthorityEntry:
    grant = None
    pin = None
    cut = None
    adopt = None
    rotate = None
    flaw = None
    try:
        if entry.header.kind == KIND_GRANT:
            grant = decode_grant(entry.body)
        elif entry.header.kind == KIND_PIN:
            pin = decode_pin(entry.body)
        elif entry.header.kind == KIND_ADOPT:
            adopt = decode_adopt(entry.body)
        elif entry.header.kind == KIND_ROTATE:
            rotate = decode_rotate(entry.body)
        else:
            cut = decode_cut(entry.body)
            pin = Pin(cut.rows, 0)
            flaw = Reason.BASE_PINS if cut.base_pins else None
    except FormError:
        flaw = Reason.MALFORMED
    ends = cut if cut is not None else rotate
    rows = {row.author: row for row in ends.rows} if ends is not None else _NO_ROWS
    return AuthorityEntry(
        entry.id, entry.header, grant, pin, cut, adopt, rotate, flaw=flaw, rows=rows
    )
