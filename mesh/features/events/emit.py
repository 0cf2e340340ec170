"""Operations with which agents register themselves and emit custom events."""

from __future__ import annotations

import json
import os

from capability.ids import CLASS_OWN, NONCE_BYTES, own_key, worknode_id
from capability.ops import NS_PLAIN
from mesh.core.errors import UsageError
from mesh.core.writes import AddToSet, Create, SetRegister, Write
from mesh.features.agents.record_scopes import scope_for
from mesh.features.agents.registry import agent_writes, own_agent
from mesh.features.events.membranes import check_inbound
from mesh.operations.args import AgentRegisterArgs, EmitArgs
from mesh.operations.context import Context
from mesh.worknode.items.compose import checked_title
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import WorknodeSummary
from mesh.worknode.syntax.text import node_value
from mesh.worknode.system.folders import EVENTS, folder_named, folder_writes


async def register(context: Context, args: AgentRegisterArgs) -> WorknodeSummary:
    """
    Create or update the caller's agent record with its role, model and capabilities.

    Registering is optional: the record is also created when the agent first claims a task.
    """
    node = context.node
    session = context.session
    replica = node.replica
    agent = own_agent(replica, session)
    region = node.beats.region
    writes = agent_writes(replica, session, "", node_name=node.name, region=region)
    for name in ("role", "model"):
        if args[name]:
            writes.append(SetRegister(agent, NS_PLAIN, name, args[name]))
    writes += [
        AddToSet(agent, NS_PLAIN, "capabilities", capability) for capability in args["capabilities"]
    ]
    if writes:
        await context.submit(writes)
    return context.response(agent)


async def emit(context: Context, args: EmitArgs) -> WorknodeSummary:
    """
    Emit a custom event.

    The event is stored as a replicated item, so it also reaches nodes that are offline now.
    """
    replica = context.node.replica
    about = resolve(replica, args["about"]) if args["about"] else None
    try:
        data = json.loads(args["data"] or "null")
    except ValueError as error:
        raise UsageError(
            f"the event's data is not JSON: {error}",
            hint='pass a JSON value, such as {"passed": 12}',
        ) from None
    scope = scope_for(context, about)
    folder = folder_named(replica.store, EVENTS, scope)
    if about is not None:
        check_inbound(context, about, args["type"], data)
    nonce = os.urandom(NONCE_BYTES)
    event = worknode_id(folder, CLASS_OWN, own_key(replica.author, nonce))
    writes: list[Write] = [
        *folder_writes(replica.store, EVENTS, scope),
        Create(folder, "report", nonce=nonce),
        SetRegister(event, NS_PLAIN, "title", checked_title(args["type"])),
        SetRegister(event, NS_PLAIN, "body", args["data"] or "null"),
    ]
    if about is not None:
        writes.append(AddToSet(event, NS_PLAIN, "related", node_value(about)))
    await context.submit(writes)
    return context.response(event)
