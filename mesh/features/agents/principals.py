"""Principals: resolving a name to a node, an agent or a ticket, and to the grants that it holds."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from attrs import evolve

from capability.bodies import JOIN, MEMBER
from capability.ids import NodeKey
from capability.ticket import TICKET_PREFIX, decode_ticket
from crdt.classes import frozen
from crdt.hlc import milliseconds
from mesh.core import sessions
from mesh.core.errors import Conflict, NotFound, Precondition
from mesh.features.agents.registry import agent_name, session_name
from mesh.operations.context import Context
from mesh.replica.authority.revoke import membership_of, session_grants_of
from mesh.replica.replica import Replica
from mesh.replica.write.grants import revoked_by
from mesh.worknode.lookup.names import short_id
from mesh.worknode.syntax.fuzzy_match import searchable
from mesh.worknode.syntax.text import id_text, iso
from mesh.worknode.system.node_profile import MemberRef, agent_records

#: The shortest prefix that is taken for a key or an id.
_PREFIX_CHARACTERS_MIN: Final = 4


@frozen
class Target:
    """A node, agent or ticket named by a user, with the grants that revoking it would end."""

    what: str
    name: str
    grants: tuple[bytes, ...]
    node: NodeKey | None = None
    #: For an agent: `H16(session, name)`.
    session: bytes = b""


def target_of(context: Context, reference: str, *, with_revoked: bool = False) -> Target:
    """
    Resolve a user's *reference* to the ticket, node or agent whose access is to be revoked.

    Raise an error if it is unknown or ambiguous, or has no grants to revoke. *with_revoked*
    includes its revoked grants, whose cutoff can be moved earlier.
    """
    if reference.strip().lower().startswith(TICKET_PREFIX):
        return _ticket(context.node.replica, reference)
    matches = nodes_of(context, reference) or agents_of(context, reference)
    matches = matches or _tickets_by_id(context.node.replica, reference)
    if not matches:
        raise NotFound(
            f"no member or agent is named {reference!r:.80}",
            hint="`mesh peers` lists nodes, `mesh list --kind agent` agents",
        )
    if len(matches) > 1:
        names = ", ".join(f"{match.name}" for match in matches)
        raise Conflict(
            f"the node or agent name {reference!r:.80} is ambiguous: {names}",
            hint="use the id instead",
        )
    (target,) = matches
    if with_revoked and target.node is not None:
        target = evolve(target, grants=tuple(_all_grants(context.node.replica, target)))
    if not target.grants:
        is_leader = (
            target.node is not None
            and context.node.replica.entry_store.ledger.is_current_root(target.node)
        )
        raise Precondition(
            _why_nothing_to_revoke(context, target),
            hint="if that node's key is lost or stolen, replace it using the mesh's recovery code: "
            "mesh recover"
            if is_leader and target.what == "node"
            else "to invalidate its earlier writes too, add --since TIME"
            if target.node is not None and _all_grants(context.node.replica, target)
            else "`mesh status` lists the revoked members",
        )
    return target


def _all_grants(replica: Replica, target: Target) -> list[bytes]:
    assert target.node is not None
    if target.what == "node":
        return membership_of(replica.entry_store, target.node, with_revoked=True)
    return session_grants_of(replica.entry_store, target.node, target.session, with_revoked=True)


def _why_nothing_to_revoke(context: Context, target: Target) -> str:
    """Explain why a node or agent has no grant that could be revoked."""
    ledger = context.node.replica.entry_store.ledger
    if target.what == "agent":
        return (
            f"{target.name} has no permissions of its own, but writes with those of its node: stop "
            "it there, or revoke the node"
        )
    assert target.node is not None
    if ledger.rotation is not None and ledger.is_retired_root(target.node):
        return revoked_by(ledger, ledger.rotation)
    if target.node in ledger.links.roots:
        return f"{target.name} created this mesh, so no member can revoke its key"
    cuts = (cut for act in ledger.grants_held(target.node) for cut in ledger.cuts_of(act.id))
    cut = next(cuts, None)
    return revoked_by(ledger, cut) if cut else f"{target.name} is not a member"


def _ticket(replica: Replica, reference: str) -> Target:
    ticket = decode_ticket(reference)
    act = replica.entry_store.ledger.links.acts.get(ticket.grant)
    if act is None or act.grant is None:
        raise NotFound(
            "this node does not know that ticket",
            hint="run `mesh sync` to get the latest data from its peers, then try again",
        )
    name = f"the ticket {act.id.hex()[:8]} of {iso(milliseconds(act.header.hlc))}"
    return Target("ticket", name, (ticket.grant,))


def _tickets_by_id(replica: Replica, reference: str) -> list[Target]:
    acts = replica.entry_store.ledger.links.acts.values()
    ids = (act.id for act in acts if act.grant is not None and act.grant.akind == JOIN)
    return [
        Target("ticket", f"the ticket {grant.hex()[:8]}", (grant,))
        for grant in ids
        if len(reference) >= _PREFIX_CHARACTERS_MIN and grant.hex().startswith(reference.lower())
    ]


def member_refs(context: Context, keys: Iterable[NodeKey]) -> list[MemberRef]:
    label = context.labels()
    return [{"node_id": key.hex(), "name": label(key)} for key in sorted(keys)]


def node_of(context: Context, reference: str) -> Target:
    """Find the one node with this name or key prefix, even if it is no longer a mesh member."""
    matches = nodes_of(context, reference)
    if not matches:
        raise NotFound(
            f"no member of this mesh is named {reference!r:.80}",
            hint="`mesh status` lists the revoked members",
        )
    if len(matches) > 1:
        ids = ", ".join(match.node.hex()[:8] for match in matches if match.node)
        raise Conflict(
            f"the name {reference!r:.80} matches {len(matches)} nodes",
            hint=f"use one of these ids: {ids}",
        )
    return matches[0]


def nodes_of(context: Context, reference: str) -> list[Target]:
    ledger = context.node.replica.entry_store.ledger
    label = context.labels()
    known = {a for a in ledger.links.audiences() if _is_node(context.node.replica, a)}
    known |= ledger.links.roots
    names = {peer_key: name for peer_key in known if (name := label(peer_key))}
    keys = [peer_key for peer_key, name in names.items() if name == reference]
    keys = keys or [
        peer_key for peer_key, name in names.items() if searchable(name) == searchable(reference)
    ]
    if not keys and len(reference) >= _PREFIX_CHARACTERS_MIN:
        keys = [peer_key for peer_key in known if peer_key.hex().startswith(reference.lower())]
    if len(keys) > 1:
        # A replaced key has the same name as its successor, and no grants left.
        keys = [
            peer_key
            for peer_key in keys
            if membership_of(context.node.replica.entry_store, peer_key)
        ] or keys
    return [
        Target(
            "node",
            display_name(context, peer_key),
            tuple(membership_of(context.node.replica.entry_store, peer_key)),
            peer_key,
        )
        for peer_key in sorted(keys)
    ]


def _is_node(replica: Replica, author: NodeKey) -> bool:
    granted = replica.entry_store.ledger.grants_held(author)
    return any(act.counts and act.grant and act.grant.akind == MEMBER for act in granted)


def agents_of(context: Context, reference: str) -> list[Target]:
    """Return the agents whose display name, session name or id prefix matches *reference*."""
    replica = context.node.replica
    agents = []
    for agent, author in agent_records(replica.store).items():
        title = agent_name(replica, agent)
        session_label = sessions.label(session_name(replica, agent))
        is_id = len(reference) >= _PREFIX_CHARACTERS_MIN and id_text(agent).startswith(
            reference.lower()
        )
        origin = replica.store.origins.get(agent)
        is_named = searchable(reference) in {
            searchable(name) for name in (title, session_label) if name
        }
        if (is_named or is_id) and origin is not None:
            nonce = origin.key[32:]
            grants = session_grants_of(replica.entry_store, author, nonce)
            name = title or short_id(replica, agent)
            # The node's default session has a nonce of zeros.
            session = nonce if any(nonce) else b""
            agents.append(Target("agent", name, tuple(grants), author, session))
    return agents


def display_name(context: Context, peer_key: NodeKey) -> str:
    name = context.labels()(peer_key)
    return f"{name} ({peer_key.hex()[:8]})" if name else peer_key.hex()[:8]


def issuer_names(context: Context, grants: Iterable[bytes]) -> str:
    """Return the comma-separated names of the nodes that issued these grants."""
    acts = context.node.replica.entry_store.ledger.links.acts
    return ", ".join(sorted({display_name(context, acts[g].header.author) for g in grants}))
