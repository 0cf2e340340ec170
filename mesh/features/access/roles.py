"""Operations on roles: which there are, changing one, and granting what one allows."""

from __future__ import annotations

from typing import Any, Final, cast

from capability import permissions
from capability.bodies import MEMBER
from capability.limits import CHAIN_DEPTH_MAX, LABEL_BYTES_MAX, NEVER_MS
from capability.ops import NS_CONFIG
from mesh.core.errors import Precondition, UsageError
from mesh.core.writes import SetRegister
from mesh.features.agents.principals import node_of
from mesh.operations.context import Context
from mesh.worknode.fuzzy_match import as_choice
from mesh.worknode.names import short_id, title_of
from mesh.worknode.resolve import resolve
from mesh.worknode.roles import ROLE_PREFIX, Role, role_of, roles_of
from mesh.worknode.text import id_text, iso, parse_duration

#: What a grant for one Worknode allows unless a role is named, and for how long.
TASK_PERMS: Final = permissions.READ | permissions.WRITE
TASK_TTL: Final = "1h"


async def roles(context: Context, _: dict[str, Any]) -> Any:
    return [_shown(role) for role in roles_of(context.node.replica.store).values()]


async def role(context: Context, given: dict[str, Any]) -> Any:
    store = context.node.replica.store
    name = as_choice(given["name"])
    if not name.isidentifier() or len(name.encode()) > LABEL_BYTES_MAX:
        raise UsageError(f"{given['name']!r:.80} cannot be the name of a role", hint="give a word")
    known = roles_of(store).get(name)
    if known is None and given["allow"] is None:
        raise UsageError(f"what may a {name} do?", hint="mesh role NAME --allow read,comment,claim")
    try:
        perms = (
            permissions.parse(given["allow"]) if known is None or given["allow"] else known.perms
        )
    except ValueError as error:
        raise UsageError(str(error), hint="write them like read,comment,claim") from None
    if not perms & permissions.READ:
        raise UsageError(
            "a role without `read` lets nobody in", hint="whoever is a member holds all: add read"
        )
    about = given["about"] if given["about"] is not None else (known.help if known else "")
    model = given["model"] if given["model"] is not None else (known.model if known else "")
    made = Role(name, perms, about, is_shipped=False, model=model)
    if made != known:
        write = SetRegister(store.root, NS_CONFIG, ROLE_PREFIX + name, made.to_value())
        await context.node.submit([write], session=given["session"] or "")
    return _shown(made)


def _shown(found: Role) -> dict[str, Any]:
    return {
        "name": found.name,
        "help": found.help,
        "allows": [name.lower() for name in permissions.names(found.perms)],
        "shipped": found.is_shipped,
        "model": found.model or None,
    }


async def grant(context: Context, given: dict[str, Any]) -> Any:
    await context.node.settled()
    node, replica = context.node, context.node.replica
    member = node_of(context, given["who"])
    if not member.grants:
        raise Precondition(
            f"{member.name} has founded this mesh, and may do everything"
            if member.node in replica.held.ledger.links.roots
            else f"{member.name} is no member any more",
            hint="only an invitation lets somebody in: mesh invite",
        )
    if not given["on"] and not given["role"]:
        raise UsageError("on which Worknode?", hint="name it, or a --role for the whole mesh")
    on = resolve(replica, given["on"]) if given["on"] else replica.store.root
    wanted = role_of(replica.store, given["role"]) if given["role"] else None
    perms = TASK_PERMS if wanted is None else wanted.perms
    ttl = given["ttl"] or (TASK_TTL if wanted is None else "")
    exp_ms = node.now().wall_ms + 1_000 * parse_duration(ttl) if ttl else NEVER_MS
    made = await node.issue_grant(
        cast("bytes", member.node),
        akind=MEMBER,
        scopes=(on,),
        perms=perms,
        max_depth=CHAIN_DEPTH_MAX,
        exp_ms=exp_ms,
        label=replica.label(cast("bytes", member.node)),
    )
    replica = node.replica
    body = replica.held.ledger.grant(cast("bytes", made))
    assert body is not None
    return {
        "name": member.name,
        "node_id": cast("bytes", member.node).hex(),
        "worknode": {
            "id": id_text(on),
            "short": short_id(replica, on),
            "title": title_of(replica, on),
        },
        "role": None if wanted is None else wanted.name,
        "allows": [name.lower() for name in permissions.names(perms)],
        "expires_at": iso(body.exp_ms) if body.exp_ms < NEVER_MS else None,
        "grant": cast("bytes", made).hex(),
    }
