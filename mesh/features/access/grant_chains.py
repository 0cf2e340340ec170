"""Readable descriptions of delegation chains: issuer, recipient, permissions and validity."""

from __future__ import annotations

from typing import Final, TypedDict

from capability import bodies, ops, permissions
from capability.limits import NEVER_MS
from capability.links import AuthorityEntry
from crdt.hlc import milliseconds
from mesh.features.access.references import WorknodeRef
from mesh.operations.context import Context
from mesh.replica.state.rejections import describe_rejection
from mesh.replica.write.grants import revoked_by
from mesh.worknode.names import short_id, title_of
from mesh.worknode.text import id_text, iso

_KINDS: Final = {bodies.MEMBER: "member", bodies.JOIN: "ticket", bodies.SESSION: "session"}
_CAVEATS: Final = {
    bodies.CAVEAT_OPS: "allowed operations",
    bodies.CAVEAT_FIELDS: "allowed fields",
    bodies.CAVEAT_SEQ: "maximum log entries",
    bodies.CAVEAT_DEPTH: "maximum chain length",
    bodies.CAVEAT_SESSION: "restricted to session",
    bodies.CAVEAT_CHILD_PERMS: "may delegate only",
    bodies.CAVEAT_GRANTS: "maximum uses",
    bodies.CAVEAT_ISSUE_BEFORE: "must be used before",
}
_CODES: Final = {code: name[3:].lower() for name, code in vars(ops).items() if name[:3] == "OP_"}


class GrantTerms(TypedDict, total=False):
    """
    The readable contents of a grant: recipient, permissions, scope and expiry.

    These keys are omitted for a step in a delegation chain that is not a readable grant.
    """

    to: str
    to_name: str
    kind: str
    allows: list[str]
    on: list[WorknodeRef]
    expires_at: str | None
    caveats: list[str]
    revoked: list[str]


class ChainLink(GrantTerms):
    """One grant in a chain of delegated permissions, with its issuer and whether it is valid."""

    grant: str
    at: str
    by: str
    by_name: str
    counts: bool
    reason: str | None


def chain_of(context: Context, leaf: bytes) -> list[ChainLink]:
    """
    Describe the chain of delegations that leads from the mesh's root key to the grant *leaf*.

    Grants that this node has not received are omitted, together with those before them.
    """
    acts = context.node.replica.entry_store.ledger.links.acts
    links = []
    while leaf and (act := acts.get(leaf)) is not None:
        links.append(_link(context, act))
        leaf = act.header.leaf
    return links[::-1]


def _link(context: Context, act: AuthorityEntry) -> ChainLink:
    replica, label = context.node.replica, context.labels()
    ledger, grant = replica.entry_store.ledger, act.grant
    link: ChainLink = {
        "grant": act.id.hex(),
        "at": iso(milliseconds(act.header.hlc)),
        "by": act.header.author.hex(),
        "by_name": label(act.header.author),
        "counts": act.counts,
        "reason": None if act.counts else describe_rejection(act.reason),
    }
    if grant is None:
        return link
    revocations = [
        revocation
        for revocation in ledger.cuts_of(act.id)
        if revocation.cut and revocation.cut.target == act.id
    ]
    return {
        **link,
        "to": grant.audience.hex(),
        # A ticket's key has no name, so show its role instead.
        "to_name": label(grant.audience) or grant.label,
        "kind": _KINDS.get(grant.akind, "unknown"),
        "allows": [name.lower() for name in permissions.names(grant.perms)],
        "on": [
            {
                "id": id_text(scope.id),
                "short": short_id(replica, scope.id),
                "title": title_of(replica, scope.id) if replica.store.exists(scope.id) else "",
            }
            for scope in grant.scopes
        ],
        "expires_at": None if grant.exp_ms >= NEVER_MS else iso(grant.exp_ms),
        "caveats": [_caveat(key, value) for key, value in grant.caveats],
        "revoked": [revoked_by(ledger, revocation) for revocation in revocations],
    }


def _caveat(key: int, value: object) -> str:
    """
    Describe a caveat on a grant in a few words, for display.

    A caveat that this version does not know makes the grant allow nothing, and is shown as such.
    """
    name = _CAVEATS.get(key)
    if name is None:
        return f"unknown restriction {key}: this grant allows nothing"
    if key == bodies.CAVEAT_CHILD_PERMS and isinstance(value, int):
        return f"{name}: {', '.join(permissions.names(value)).lower()}"
    if key == bodies.CAVEAT_ISSUE_BEFORE and isinstance(value, int):
        return f"{name}: {iso(value)}"
    if key == bodies.CAVEAT_OPS and isinstance(value, tuple):
        return f"{name}: {', '.join(_CODES.get(code, str(code)) for code in value)}"
    if isinstance(value, tuple):
        return f"{name}: {', '.join(map(str, value))}"
    return f"{name}: {value.hex() if isinstance(value, bytes) else value}"
