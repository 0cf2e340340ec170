"""Whom people mean by a word: a node, an agent or a ticket; and what their rights rest on."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from capability.bodies import MEMBER
from capability.ids import NodeKey
from capability.ticket import TICKET_PREFIX, decode_ticket
from crdt.classes import frozen
from crdt.hlc import milliseconds
from mesh.core import sessions
from mesh.core.errors import Conflict, NotFound, Precondition
from mesh.features.agents.registry import agent_name, folder, session_name
from mesh.operations.context import Context
from mesh.replica.authority.revoke import membership_of, session_grants_of
from mesh.replica.replica import Replica
from mesh.replica.write.grants import revoked_by
from mesh.worknode.fuzzy_match import searchable
from mesh.worknode.names import short_id
from mesh.worknode.text import id_text, iso

#: Characters of a key or an id from which on it is taken for one.
_PREFIX_CHARACTERS_MIN: Final = 4


@frozen
class Target:
    """Whose rights: the grants that are to be taken back, and whom people know by them."""

    what: str
    name: str
    grants: tuple[bytes, ...]
    node: NodeKey | None = None
    #: Of an agent: `H16(session, name)`.
    session: bytes = b""


def target_of(context: Context, words: str) -> Target:
    """Whom *words* mean: a ticket, a node by its name or key, or an agent."""
    if words.strip().lower().startswith(TICKET_PREFIX):
        return _ticket(context.node.replica, words)
    found = nodes_of(context, words) or agents_of(context, words)
    if not found:
        raise NotFound(
            f"no member and no agent {words!r:.80}",
            hint="`mesh peers` lists nodes, `mesh list --kind agent` agents",
        )
    if len(found) > 1:
        named = ", ".join(f"{each.name}" for each in found)
        raise Conflict(f"{words!r:.80} means {len(found)}: {named}", hint="give the id instead")
    (target,) = found
    if not target.grants:
        leads = target.node is not None and context.node.replica.held.ledger.leads(target.node)
        raise Precondition(
            _nothing_to_take(context, target),
            hint="if that key is lost or stolen, take the mesh over with its recovery code: "
            "mesh recover"
            if leads and target.what == "node"
            else "`mesh status` names who was put out",
        )
    return target


def _nothing_to_take(context: Context, target: Target) -> str:
    """Why there is no grant to take back."""
    ledger = context.node.replica.held.ledger
    if target.what == "agent":
        return (
            f"{target.name} has no rights of its own, but writes with those of its node: stop it "
            "there, or revoke the node"
        )
    assert target.node is not None
    if ledger.rotation is not None and ledger.retires(target.node):
        return revoked_by(ledger, ledger.rotation)
    if target.node in ledger.links.roots:
        return f"{target.name} has founded this mesh: nobody stands above its key"
    cuts = (cut for act in ledger.grants_held(target.node) for cut in ledger.cuts_of(act.id))
    cut = next(cuts, None)
    return revoked_by(ledger, cut) if cut else f"{target.name} is no member"


def _ticket(replica: Replica, words: str) -> Target:
    ticket = decode_ticket(words)
    act = replica.held.ledger.links.acts.get(ticket.grant)
    if act is None or act.grant is None:
        raise NotFound("this node does not know that ticket", hint="`mesh sync`, and try again")
    return Target("ticket", f"the ticket of {iso(milliseconds(act.header.hlc))}", (ticket.grant,))


def node_of(context: Context, words: str) -> Target:
    """The one node that *words* mean, whether or not it is a member still."""
    found = nodes_of(context, words)
    if not found:
        raise NotFound(f"no member {words!r:.80}", hint="`mesh status` names who is out")
    if len(found) > 1:
        ids = ", ".join(one.node.hex()[:8] for one in found if one.node)
        raise Conflict(f"{words!r:.80} means {len(found)} nodes", hint=f"name its id: {ids}")
    return found[0]


def nodes_of(context: Context, words: str) -> list[Target]:
    ledger, label = context.node.replica.held.ledger, context.labels()
    known = {a for a in ledger.links.audiences() if _is_node(context.node.replica, a)}
    known |= ledger.links.roots
    names = {peer_key: name for peer_key in known if (name := label(peer_key))}
    found = [peer_key for peer_key, name in names.items() if name == words]
    found = found or [
        peer_key for peer_key, name in names.items() if searchable(name) == searchable(words)
    ]
    if not found and len(words) >= _PREFIX_CHARACTERS_MIN:
        found = [peer_key for peer_key in known if peer_key.hex().startswith(words.lower())]
    if len(found) > 1:
        # An old key has the name of the new one, and has nothing more to lose.
        found = [
            peer_key for peer_key in found if membership_of(context.node.replica.held, peer_key)
        ] or found
    return [
        Target(
            "node",
            named(context, peer_key),
            tuple(membership_of(context.node.replica.held, peer_key)),
            peer_key,
        )
        for peer_key in sorted(found)
    ]


def _is_node(replica: Replica, author: NodeKey) -> bool:
    granted = replica.held.ledger.grants_held(author)
    return any(act.counts and act.grant and act.grant.akind == MEMBER for act in granted)


def agents_of(context: Context, words: str) -> list[Target]:
    """Agents by what they are called, by their session, or by their id."""
    replica = context.node.replica
    found = []
    for agent in replica.store.siblings(folder(replica)):
        title, known = agent_name(replica, agent), sessions.label(session_name(replica, agent))
        is_id = len(words) >= _PREFIX_CHARACTERS_MIN and id_text(agent).startswith(words.lower())
        birth = replica.store.births.get(agent)
        is_called = searchable(words) in {searchable(name) for name in (title, known) if name}
        if (is_called or is_id) and birth is not None:
            author, nonce = NodeKey(birth.key[:32]), birth.key[32:]
            grants = session_grants_of(replica.held, author, nonce)
            name = title or short_id(replica, agent)
            # The node itself works without a session: a nonce of zeros.
            session = nonce if any(nonce) else b""
            found.append(Target("agent", name, tuple(grants), author, session))
    return found


def named(context: Context, peer_key: NodeKey) -> str:
    name = context.labels()(peer_key)
    return f"{name} ({peer_key.hex()[:8]})" if name else peer_key.hex()[:8]


def givers(context: Context, grants: Iterable[bytes]) -> str:
    """Who gave these, to be asked."""
    acts = context.node.replica.held.ledger.links.acts
    return ", ".join(sorted({named(context, acts[g].header.author) for g in grants}))
