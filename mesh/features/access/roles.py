"""Operations that list and define roles, and issue grants to members and sessions."""

from __future__ import annotations

from typing import Final

from attrs import evolve

from capability import permissions
from capability.bodies import CAVEAT_SESSION, MEMBER, SESSION
from capability.ids import session_id
from capability.limits import CHAIN_DEPTH_MAX, LABEL_BYTES_MAX, NEVER_MS
from capability.ops import NS_CONFIG
from mesh.core.errors import Precondition, UsageError
from mesh.core.writes import SetRegister
from mesh.features.access.reading import require_border, restricted
from mesh.features.agents.principals import Target, node_of
from mesh.node.invitations import delegable
from mesh.operations.args import GrantArgs, RestrictArgs, RoleArgs, RolesArgs
from mesh.operations.context import Context
from mesh.replica.write.grants import LABEL_CHARACTERS
from mesh.worknode.lookup.names import WorknodeRef, reference
from mesh.worknode.syntax.fuzzy_match import as_choice
from mesh.worknode.syntax.text import iso, parse_duration
from mesh.worknode.system.node_profile import MemberRef, own_scope
from mesh.worknode.system.roles import ROLE_PREFIX, Role, RoleView, role_of, roles_of, view_of

#: Default permissions and lifetime of a grant for one item, when no role is named.
TASK_PERMS: Final = permissions.READ | permissions.WRITE
TASK_TTL: Final = "1h"


class GrantResult(MemberRef):
    """The result of `mesh grant`: the permissions granted, their scope, and the receiving node."""

    worknode: WorknodeRef
    role: str | None
    allows: list[str]
    expires_at: str | None
    grant: str


async def roles(context: Context, _: RolesArgs) -> list[RoleView]:
    return [view_of(role) for role in roles_of(context.node.replica.store).values()]


async def role(context: Context, args: RoleArgs) -> RoleView:
    store = context.node.replica.store
    name = as_choice(args["name"])
    if not name.isidentifier() or len(name.encode()) > LABEL_BYTES_MAX:
        raise UsageError(f"{args['name']!r:.80} is not a valid role name", hint="use a single word")
    existing = roles_of(store).get(name)
    if existing is not None and existing.caveats:
        # A stored role has no caveats, so a mere new description would lift them.
        if not args["allow"]:
            raise UsageError(
                f"the built-in role {name} cannot be changed",
                hint="to replace it with a role of your own, list its permissions with --allow",
            )
        existing = None
    if existing is None and args["allow"] is None:
        raise UsageError(
            f"the new role {name} needs permissions",
            hint="list them: mesh role NAME --allow read,comment,claim",
        )
    allow = args["allow"] or ""
    try:
        perms = permissions.parse(allow) if existing is None or allow else existing.perms
    except ValueError as error:
        raise UsageError(str(error), hint="use a list such as read,comment,claim") from None
    if not perms & permissions.READ:
        raise UsageError(
            "a role must include the `read` permission",
            hint="add `read` to --allow; to limit what a member reads, use `mesh invite --under`",
        )
    description = (
        args["about"] if args["about"] is not None else (existing.help if existing else "")
    )
    model = args["model"] if args["model"] is not None else (existing.model if existing else "")
    defined = Role(name, perms, description, is_built_in=False, model=model)
    if defined != existing:
        write = SetRegister(store.root, NS_CONFIG, ROLE_PREFIX + name, defined.to_value())
        await context.submit([write])
    return view_of(defined)


async def restrict(context: Context, args: RestrictArgs) -> RoleView:
    """Limit a named agent on this node to a role's permissions, by issuing it a narrower grant."""
    await context.node.settled()
    node = context.node
    store = context.node.replica.store
    requested = role_of(store, args["role"])
    session_grants = node.replica.writer.session_grants
    own = next(iter(session_grants.candidates(b"", node.now())), None)
    available = own.perms & ~permissions.DELEGATE if own else 0
    if own is None or not (available & ~requested.perms or requested.caveats):
        raise Precondition(
            f"the role {requested.name} would restrict nothing: it allows all that this node may "
            "do",
            hint="choose a narrower role; `mesh roles` lists them",
        )
    await node.issue_grant(
        node.node_key,
        akind=SESSION,
        scopes=own.scopes,
        perms=requested.perms & available,
        max_depth=CHAIN_DEPTH_MAX,
        exp_ms=NEVER_MS,
        caveats=((CAVEAT_SESSION, session_id(args["name"])), *requested.caveats),
        label=args["name"][:LABEL_CHARACTERS],
    )
    return view_of(evolve(requested, perms=requested.perms & available))


def _grantee(context: Context, name: str) -> Target:
    member = node_of(context, name)
    if not member.grants:
        raise Precondition(
            f"{member.name} created this mesh and already has every permission"
            if member.node in context.node.replica.entry_store.ledger.links.roots
            else f"cannot grant permissions to {member.name}: it is no longer a member",
            hint="to admit a node, use `mesh invite`",
        )
    return member


async def grant(context: Context, args: GrantArgs) -> GrantResult:
    await context.node.settled()
    node = context.node
    replica = context.node.replica
    member = _grantee(context, args["who"])
    assert member.node is not None
    if not args["on"] and not args["role"]:
        raise UsageError(
            "the grant needs an item or a role, to define what it allows",
            hint="name an item, such as a task, to give access to it, or use --role for the mesh",
        )
    is_restricted = replica.entry_store.readers.stays_restricted(member.node, node.now().wall_ms)
    scope = context.subtree(args["on"])
    if is_restricted and not args["on"]:
        scope = own_scope(replica.store, member.node)
    requested = role_of(replica.store, args["role"]) if args["role"] else None
    perms = TASK_PERMS if requested is None else delegable(node, requested.perms, (scope,))
    allows = [name.lower() for name in permissions.names(perms)]
    caveats = requested.caveats if requested else ()
    if is_restricted and scope == replica.store.root:
        context.warn(f"{member.name} can now read the whole mesh, with its history")
    elif is_restricted:
        require_border(replica, scope, otherwise="grant / to let the member read the whole mesh")
        perms, caveats = restricted(perms, caveats)
    ttl = args["ttl"] or (TASK_TTL if requested is None else "")
    exp_ms = node.now().wall_ms + 1_000 * parse_duration(ttl) if ttl else NEVER_MS
    grant_id = await node.issue_grant(
        member.node,
        akind=MEMBER,
        scopes=(scope,),
        perms=perms,
        max_depth=CHAIN_DEPTH_MAX,
        exp_ms=exp_ms,
        caveats=caveats,
        label=replica.label(member.node),
    )
    assert isinstance(grant_id, bytes)
    replica = node.replica
    body = replica.entry_store.ledger.grant(grant_id)
    assert body is not None
    return {
        "name": member.name,
        "node_id": member.node.hex(),
        "worknode": reference(replica, scope),
        "role": None if requested is None else requested.name,
        "allows": allows,
        "expires_at": iso(body.exp_ms) if body.exp_ms < NEVER_MS else None,
        "grant": grant_id.hex(),
    }
