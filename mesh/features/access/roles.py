"""Operations on roles: which there are, changing one, and granting what one allows."""

from __future__ import annotations

from typing import Final, TypedDict

from capability import permissions
from capability.bodies import MEMBER
from capability.limits import CHAIN_DEPTH_MAX, LABEL_BYTES_MAX, NEVER_MS
from capability.ops import NS_CONFIG
from mesh.core.errors import Precondition, UsageError
from mesh.core.writes import SetRegister
from mesh.features.access.references import MemberRef, WorknodeRef, worknode_ref
from mesh.features.agents.principals import node_of
from mesh.operations.args import GrantArgs, RoleArgs, RolesArgs
from mesh.operations.context import Context
from mesh.worknode.fuzzy_match import as_choice
from mesh.worknode.resolve import resolve
from mesh.worknode.roles import ROLE_PREFIX, Role, role_of, roles_of
from mesh.worknode.text import iso, parse_duration

#: What a grant for one Worknode allows unless a role is named, and for how long.
TASK_PERMS: Final = permissions.READ | permissions.WRITE
TASK_TTL: Final = "1h"


class RoleView(TypedDict):
    """A role and its permissions."""

    name: str
    help: str
    allows: list[str]
    shipped: bool
    model: str | None


class GrantResult(MemberRef):
    """A new grant and the member that received it."""

    worknode: WorknodeRef
    role: str | None
    allows: list[str]
    expires_at: str | None
    grant: str


async def roles(context: Context, _: RolesArgs) -> list[RoleView]:
    return [_shown(role) for role in roles_of(context.node.replica.store).values()]


async def role(context: Context, args: RoleArgs) -> RoleView:
    store = context.node.replica.store
    name = as_choice(args["name"])
    if not name.isidentifier() or len(name.encode()) > LABEL_BYTES_MAX:
        raise UsageError(f"{args['name']!r:.80} cannot be the name of a role", hint="give a word")
    known = roles_of(store).get(name)
    if known is None and args["allow"] is None:
        raise UsageError(f"what may a {name} do?", hint="mesh role NAME --allow read,comment,claim")
    allow = args["allow"] or ""
    try:
        perms = permissions.parse(allow) if known is None or allow else known.perms
    except ValueError as error:
        raise UsageError(str(error), hint="write them like read,comment,claim") from None
    if not perms & permissions.READ:
        raise UsageError(
            "a role without `read` lets nobody in", hint="whoever is a member holds all: add read"
        )
    about = args["about"] if args["about"] is not None else (known.help if known else "")
    model = args["model"] if args["model"] is not None else (known.model if known else "")
    made = Role(name, perms, about, is_shipped=False, model=model)
    if made != known:
        write = SetRegister(store.root, NS_CONFIG, ROLE_PREFIX + name, made.to_value())
        await context.submit([write])
    return _shown(made)


def _shown(found: Role) -> RoleView:
    return {
        "name": found.name,
        "help": found.help,
        "allows": [name.lower() for name in permissions.names(found.perms)],
        "shipped": found.is_shipped,
        "model": found.model or None,
    }


async def grant(context: Context, args: GrantArgs) -> GrantResult:
    await context.node.settled()
    node, replica = context.node, context.node.replica
    member = node_of(context, args["who"])
    assert member.node is not None
    if not member.grants:
        raise Precondition(
            f"{member.name} has founded this mesh, and may do everything"
            if member.node in replica.held.ledger.links.roots
            else f"{member.name} is no member any more",
            hint="only an invitation lets somebody in: mesh invite",
        )
    if not args["on"] and not args["role"]:
        raise UsageError("on which Worknode?", hint="name it, or a --role for the whole mesh")
    on = resolve(replica, args["on"]) if args["on"] else replica.store.root
    wanted = role_of(replica.store, args["role"]) if args["role"] else None
    perms = TASK_PERMS if wanted is None else wanted.perms
    ttl = args["ttl"] or (TASK_TTL if wanted is None else "")
    exp_ms = node.now().wall_ms + 1_000 * parse_duration(ttl) if ttl else NEVER_MS
    made = await node.issue_grant(
        member.node,
        akind=MEMBER,
        scopes=(on,),
        perms=perms,
        max_depth=CHAIN_DEPTH_MAX,
        exp_ms=exp_ms,
        label=replica.label(member.node),
    )
    assert isinstance(made, bytes)
    replica = node.replica
    body = replica.held.ledger.grant(made)
    assert body is not None
    return {
        "name": member.name,
        "node_id": member.node.hex(),
        "worknode": worknode_ref(replica, on),
        "role": None if wanted is None else wanted.name,
        "allows": [name.lower() for name in permissions.names(perms)],
        "expires_at": iso(body.exp_ms) if body.exp_ms < NEVER_MS else None,
        "grant": made.hex(),
    }
