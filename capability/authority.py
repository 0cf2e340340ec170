"""
Effective authority of a grant chain: attenuation and caveats.

Everything here is a pure function of the bytes of a grant and its parents. Signatures were verified
when the entries were admitted. Ids are hashes of these bytes, so a result can be cached permanently
under the grant's id. The ledger decides whether the grant is currently valid.

Source: docs/development/formats/log.md §Authority bodies; Miller, Yee, Shapiro: Capability Myths
    Demolished, 2003 (attenuation); Birgisson et al.: Macaroons, NDSS 2014 (caveats as a
    conjunction).
"""

from __future__ import annotations

from typing import Final

from capability.bodies import (
    CAVEAT_CHILD_PERMS,
    CAVEAT_DEPTH,
    CAVEAT_FIELDS,
    CAVEAT_GRANTS,
    CAVEAT_ISSUE_BEFORE,
    CAVEAT_OPS,
    CAVEAT_READS,
    CAVEAT_RUNS,
    CAVEAT_SEQ,
    CAVEAT_SESSION,
    MEMBER,
    READS_SCOPES,
    RUNS_ONLY,
    SESSION,
    Grant,
)
from capability.entry import Header
from capability.form import Value
from capability.ids import WORKNODE_BYTES, NodeKey, WorknodeId, root_worknode, worknode_id
from capability.limits import CHAIN_DEPTH_MAX, NEVER_MS
from capability.permissions import ALL, DELEGATE, READ, attenuates
from capability.verdict import Reason, caveat_reason
from crdt.classes import frozen
from crdt.hlc import milliseconds

__all__ = ["Authority", "covers", "derive", "root_authority", "widens"]

#: Caveats that restrict only a grant's direct children, and not the grants further down.
_NOT_INHERITED: Final = frozenset({CAVEAT_CHILD_PERMS, CAVEAT_GRANTS, CAVEAT_ISSUE_BEFORE})
_NUMBERS: Final = _NOT_INHERITED | {CAVEAT_SEQ, CAVEAT_DEPTH}


@frozen(eq=False)
class Authority:
    """
    The effective permissions that the key *audience* has through a chain of delegated grants.

    `chain` lists the ids of the grants from the root to the last one, `leaf`, which is empty for a
    root key. `caveats` collects the per-operation conditions of every grant in the chain; all must
    be met. `denied` names an unknown, reserved or malformed condition, which forbids everything
    under its grant.
    """

    leaf: bytes
    audience: NodeKey
    akind: int
    scopes: tuple[WorknodeId, ...]
    perms: int
    max_depth: int
    nbf_ms: int
    exp_ms: int
    caveats: tuple[tuple[int, Value], ...]
    denied: Reason | None
    chain: tuple[bytes, ...]
    grant: Grant | None
    parent: Authority | None

    @property
    def rank(self) -> int:
        """The number of grants in this grant chain; 0 for a root key."""
        return len(self.chain)

    @property
    def runs_only(self) -> bool:
        """Whether it is limited to what runs write. `denies` leaves that test to its caller."""
        return RUNS_ONLY in self.caveats

    @property
    def reads(self) -> bool:
        """Whether its holder may replicate the log, and read at least the grant's scopes."""
        return bool(self.perms & READ) or READS_SCOPES in self.caveats

    @property
    def is_restricted(self) -> bool:
        """Whether it lets its holder read its scopes, and no more."""
        return not self.perms & READ and READS_SCOPES in self.caveats

    def denies(self, *, op_code: int, field: str | None, session: bytes, seq: int) -> Reason | None:
        """
        Return the caveat that forbids a write, or None. Cost: O(caveats).

        Args:
            op_code: The operation's type.
            field: The name of the field or event that it writes, if any.
            session: The id of the agent that writes; empty for the node itself.
            seq: The entry's position in its data lane.
        """
        if self.denied is not None or not self.caveats:
            return self.denied
        actual: dict[int, Value] = {
            CAVEAT_OPS: op_code,
            CAVEAT_FIELDS: field,
            CAVEAT_SEQ: seq,
            CAVEAT_DEPTH: self.rank,
            CAVEAT_SESSION: session,
            CAVEAT_RUNS: RUNS_ONLY[1],
            CAVEAT_READS: READS_SCOPES[1],
        }
        for key, value in self.caveats:
            if not _satisfies(key, value, actual[key]):
                return caveat_reason(key)
        return None

    def bars_authority_entries(self) -> Reason | None:
        """Return the condition, if any, that forbids issuing or revoking under this grant."""
        if self.denied is None and any(key == CAVEAT_SESSION for key, _ in self.caveats):
            return Reason.CAVEAT_SESSION
        return self.denied


def _is_well_formed(key: int, value: Value) -> bool:
    """Whether a caveat is of a known type and has a well-formed value."""
    if key in _NUMBERS:
        return type(value) is int and value >= 0
    if key in (CAVEAT_RUNS, CAVEAT_READS):
        return type(value) is int and (key, value) in (RUNS_ONLY, READS_SCOPES)
    if key == CAVEAT_SESSION:
        return isinstance(value, bytes) and len(value) == WORKNODE_BYTES
    if key in (CAVEAT_OPS, CAVEAT_FIELDS):
        item_type = int if key == CAVEAT_OPS else str
        return isinstance(value, tuple) and all(type(item) is item_type for item in value)
    return False


def _satisfies(key: int, value: Value, actual: Value) -> bool:
    if isinstance(value, tuple):
        return actual in value or (key == CAVEAT_FIELDS and actual is None)
    if isinstance(value, int) and isinstance(actual, int):
        return actual <= value
    return actual == value


def root_authority(mesh_id: bytes, *, depth_max: int = CHAIN_DEPTH_MAX) -> Authority:
    """Return the authority of a root key: everything, on all items, with no expiry."""
    return Authority(
        leaf=b"",
        audience=NodeKey(b""),
        akind=MEMBER,
        scopes=(root_worknode(mesh_id),),
        perms=ALL,
        max_depth=min(depth_max, CHAIN_DEPTH_MAX),
        nbf_ms=0,
        exp_ms=NEVER_MS,
        caveats=(),
        denied=None,
        chain=(),
        grant=None,
        parent=None,
    )


def derive(
    parent: Authority, grant: Grant, *, header: Header, grant_id: bytes
) -> Authority | Reason:
    """
    Return the effective permissions of a grant delegated from *parent*, or why it is invalid.

    Cost: O(size of the grant).
    """
    if (reason := widens(parent, grant, header)) is not None:
        return reason
    malformed = [key for key, value in grant.caveats if not _is_well_formed(key, value)]
    denied = caveat_reason(malformed[0]) if malformed else None
    own = tuple(pair for pair in grant.caveats if pair[0] not in _NOT_INHERITED)
    return Authority(
        leaf=grant_id,
        audience=grant.audience,
        akind=grant.akind,
        scopes=tuple(scope.id for scope in grant.scopes),
        perms=grant.perms,
        max_depth=grant.max_depth,
        nbf_ms=grant.nbf_ms,
        exp_ms=grant.exp_ms,
        caveats=parent.caveats + own,
        denied=parent.denied or denied,
        chain=(*parent.chain, grant_id),
        grant=grant,
        parent=parent,
    )


def widens(parent: Authority, child: Grant, header: Header) -> Reason | None:
    """
    Return why the grant *child* allows more than its *parent*, or None if it does not.

    *header* belongs to the entry that issued *child*. The caller must check that the issuer is the
    key to which the parent was granted.
    """
    if not parent.perms & DELEGATE:
        return Reason.NO_DELEGATE
    return (
        parent.bars_authority_entries()
        or _too_deep(parent, child)
        or _wider(parent, child)
        or _breaks_issuing(parent, child, header)
        or _breaks_session(child, header)
    )


def _too_deep(parent: Authority, child: Grant) -> Reason | None:
    depth = parent.rank + 1
    if depth > parent.max_depth or depth > CHAIN_DEPTH_MAX:
        return Reason.TOO_DEEP
    for key, value in (*parent.caveats, *child.caveats):
        if key == CAVEAT_DEPTH and type(value) is int and depth > value:
            return Reason.CAVEAT_DEPTH
    return Reason.WIDER_DEPTH if child.max_depth > parent.max_depth else None


def _wider(parent: Authority, child: Grant) -> Reason | None:
    if not attenuates(child.perms, parent.perms):
        return Reason.WIDER_PERMS
    if READS_SCOPES in child.caveats and not parent.reads:
        return Reason.WIDER_PERMS
    if child.nbf_ms < parent.nbf_ms or child.exp_ms > parent.exp_ms:
        return Reason.WIDER_TIME
    for scope in child.scopes:
        if scope.parent_scope >= len(parent.scopes):
            return Reason.WIDER_SCOPE
        if not scope.reached_from(parent.scopes[scope.parent_scope]):
            return Reason.WIDER_SCOPE
    return None


def _breaks_issuing(parent: Authority, child: Grant, header: Header) -> Reason | None:
    """Return the parent grant's restriction on delegating that *child* violates, if any."""
    for key, value in parent.grant.caveats if parent.grant is not None else ():
        if key not in _NOT_INHERITED:
            continue
        assert type(value) is int, "a parent with an unreadable caveat bars every grant"
        is_satisfied = {
            CAVEAT_CHILD_PERMS: attenuates(child.perms, value),
            CAVEAT_GRANTS: header.seq <= value,
            CAVEAT_ISSUE_BEFORE: milliseconds(header.hlc) < value,
        }[key]
        if not is_satisfied:
            return caveat_reason(key)
    return None


def _breaks_session(child: Grant, header: Header) -> Reason | None:
    if child.akind != SESSION:
        return None
    if child.audience != header.author:
        return Reason.SESSION_NOT_SELF
    is_named = _is_well_formed(CAVEAT_SESSION, child.caveat(CAVEAT_SESSION))
    return None if is_named else Reason.SESSION_UNNAMED


def covers(over: Authority, target: Authority) -> bool:
    """
    Whether every subtree that the grant *target* applies to lies within one of *over*'s.

    Each grant carries the path to its subtrees, so the item tree is not read. Cost: O(path steps in
    *target* and the grants that it derives from).
    """
    ancestors = frozenset(over.scopes)
    return all(_is_under(ancestors, target, index) for index in range(len(target.scopes)))


def _is_under(ancestors: frozenset[WorknodeId], target: Authority, index: int) -> bool:
    link = target
    while link.grant is not None and link.parent is not None:
        scope = link.grant.scopes[index]
        current = link.parent.scopes[scope.parent_scope]
        for key_class, key in scope.steps:
            current = worknode_id(current, key_class, key)
            if current in ancestors:
                return True
        link = link.parent
        index = scope.parent_scope
    return link.scopes[index] in ancestors
