"""
Messages between agents and people, with read receipts.

A message is addressed to an agent, a machine, everyone, or the current and future holders of a
task.
"""

from __future__ import annotations

import os
from typing import Final, TypedDict

from capability.ids import CLASS_OWN, NONCE_BYTES, NodeKey, WorknodeId, own_key, worknode_id
from capability.ops import NS_PLAIN, NS_WORK
from crdt.cells import SET
from mesh.core import sessions
from mesh.core.errors import NotFound
from mesh.core.writes import AddToSet, Create, SetRegister, Write
from mesh.features.agents.assignment import names_of
from mesh.features.agents.claim_views import Caller
from mesh.features.agents.registry import agent_of, folder
from mesh.features.memory.alerts import is_open_escalation
from mesh.features.memory.handlers import caller_name, tasks_claimed_by, title_from
from mesh.features.memory.index import knowledge_index, memory_index
from mesh.operations.args import InboxArgs, TellArgs
from mesh.operations.context import Context
from mesh.triggers.effects import PERSON
from mesh.worknode.folders import folder_named, folder_writes
from mesh.worknode.fuzzy_match import searchable
from mesh.worknode.names import title_of
from mesh.worknode.reading import read_fields
from mesh.worknode.resolve import resolve
from mesh.worknode.text import id_text
from mesh.worknode.view import kind_of

#: The creation key of the messages folder under the root.
FOLDER: Final = "messages"
#: Only this many of the newest messages are checked for being unread.
RECENT_MAX: Final = 200
EVERYBODY: Final = "all"
#: The address of questions. Agents are not interrupted by them, but `inbox` lists them to anyone.
PEOPLE: Final = "people"
_TO, _FROM, _READ = "recipients", "sender", "read_by"
#: The reply address: the sender's agent id, even if it has not claimed anything yet.
_REPLY_TO: Final = "_answers_to"
#: The recipient's display name, which is recorded nowhere else for such an agent.
_RECIPIENT_NAME: Final = "_called"


MessageView = TypedDict(
    "MessageView",
    {
        "id": str,
        "short": str,
        "title": str,
        "from": str | None,
        "to": list[str],
        "text": str,
        "at": str | None,
        "read_by": list[str],
    },
)


async def tell(context: Context, args: TellArgs) -> MessageView:
    """Send a message to an agent, a person, a machine, everyone, or a task's claimant."""
    replica = context.node.replica
    address, display_name = await address_of(context, args["to"])
    caller = Caller.of(context)
    sender = id_text(agent_of(replica, caller.author, caller.session))
    folder_id = folder_named(replica.store, FOLDER)
    nonce = os.urandom(NONCE_BYTES)
    message = worknode_id(folder_id, CLASS_OWN, own_key(replica.author, nonce))
    writes: list[Write] = [
        *folder_writes(replica.store, FOLDER),
        Create(folder_id, "message", nonce=nonce),
        SetRegister(message, NS_PLAIN, "title", title_from(args["text"])),
        SetRegister(message, NS_PLAIN, "body", args["text"]),
        SetRegister(message, NS_PLAIN, _FROM, caller_name(context)),
        SetRegister(message, NS_PLAIN, _REPLY_TO, sender),
        SetRegister(message, NS_PLAIN, _RECIPIENT_NAME, display_name),
        AddToSet(message, NS_PLAIN, _TO, address),
    ]
    await context.submit(writes)
    return message_view(context, message)


async def address_of(context: Context, text: str) -> tuple[str, str]:
    """
    Resolve a recipient to its address and display name.

    The address is an agent or task id, a machine's key, `all`, or `@NAME` for a person.

    Raises:
        NotFound: No recipient has that name.
    """
    node, replica = context.node, context.node.replica
    if searchable(text) == EVERYBODY or (text.startswith(PERSON) and text != PERSON):
        return searchable(text), text
    machines = {**node.peer_names(), node.node_key: node.name}
    agents = {
        id_text(agent): title_of(replica, agent)
        for agent in replica.store.siblings(folder(replica))
    }
    agents |= await _senders(context)
    # Try an exact match first, because two names may differ only in case.
    for normalize in (str, searchable):
        for key, name in machines.items():
            if normalize(text) in {normalize(name), key.hex()}:
                return key.hex(), name
        for address, name in agents.items():
            if normalize(text) in {normalize(name), normalize(name.partition(" at ")[0])}:
                return address, name
    try:
        return id_text(resolve(replica, text)), text
    except NotFound:
        raise NotFound(
            f"no recipient is named {text!r:.80}",
            hint="name an agent (mesh agents), a machine (mesh peers), a task, @PERSON, or all",
        ) from None


async def _senders(context: Context) -> dict[str, str]:
    """Return the display names of recent senders, by address."""
    memory = await memory_index(context.node)
    names: dict[str, str] = {}
    for message in memory.latest(["message"], RECENT_MAX, context.can_see):
        reader = read_fields(context.node.replica, message)
        address, name = (reader.register(NS_PLAIN, field) for field in (_REPLY_TO, _FROM))
        if isinstance(address, str) and isinstance(name, str):
            names.setdefault(address, name)
    return names


async def inbox(context: Context, args: InboxArgs) -> list[MessageView]:
    """Return the caller's unread messages and mark them as read, or list its sent messages."""
    own_name = caller_name(context)
    if args["sent"]:
        memory = await memory_index(context.node)
        recent = memory.latest(["message"], RECENT_MAX, context.can_see)
        return [
            view
            for view in (message_view(context, message) for message in recent)
            if view["from"] == own_name
        ]
    messages = await unread(context, with_questions=True)
    if args["node"]:
        wanted = resolve(context.node.replica, args["node"])
        messages = [message for message in messages if message == wanted]
    await context.node.settled()
    views = [message_view(context, message) for message in messages]
    if messages and not args["keep"]:
        writes: list[Write] = []
        for message in messages:
            writes.append(AddToSet(message, NS_PLAIN, _READ, own_name))
            writes.append(SetRegister(message, NS_WORK, "status", "read"))
        await context.submit(writes)
    return views


async def unread(context: Context, *, with_questions: bool = False) -> list[WorknodeId]:
    """Return the caller's unread messages, newest first."""
    memory = await memory_index(context.node)
    replica, caller = context.node.replica, Caller.of(context)
    addresses = {EVERYBODY, caller.author.hex()}
    addresses.add(id_text(agent_of(replica, caller.author, caller.session)))
    addresses.update(map(id_text, tasks_claimed_by(context, caller)))
    addresses.update(PERSON + name for name in names_of(context, caller))
    with_questions = with_questions or context.is_person or sessions.is_person(context.session)
    own_name, messages = caller_name(context), []
    for message in memory.latest(["message"], RECENT_MAX, context.can_see):
        reader = read_fields(replica, message)
        recipients = set(map(str, reader.members(NS_PLAIN, _TO, SET)))
        is_mine = not addresses.isdisjoint(recipients)
        if with_questions and PEOPLE in recipients and (alert := replica.store.parent(message)):
            is_mine = is_open_escalation(replica, alert)
        is_read = own_name in reader.members(NS_PLAIN, _READ, SET)
        if is_mine and not is_read and reader.register(NS_PLAIN, _FROM) != own_name:
            messages.append(message)
    return messages


async def messages_to(context: Context, task: WorknodeId) -> list[WorknodeId]:
    """Return the recent messages to a task's holders, read or not."""
    if not context.node.replica.store.exists(folder_named(context.node.replica.store, FOLDER)):
        return []
    memory, replica = await knowledge_index(context.node), context.node.replica
    return [
        message
        for message in memory.latest(["message"], RECENT_MAX, context.can_see)
        if id_text(task) in read_fields(replica, message).members(NS_PLAIN, _TO, SET)
    ]


def message_view(context: Context, message: WorknodeId) -> MessageView:
    """Describe a message with the names of its sender, recipient and readers."""
    view = context.view(message)
    fields = view["fields"]
    return {
        "id": view["id"],
        "short": view["short"],
        "title": view["title"],
        "from": fields.get(_FROM) or view["created"]["by"],
        "to": [_name(context, message, address) for address in fields.get(_TO) or ()],
        "text": fields.get("body") or view["title"],
        "at": view["created"]["at"],
        "read_by": fields.get(_READ) or [],
    }


def _name(context: Context, message: WorknodeId, address: str) -> str:
    """Return the display name for an address in *message*."""
    replica = context.node.replica
    if address in {EVERYBODY, PEOPLE} or address.startswith(PERSON):
        return address
    if len(address) == 2 * len(replica.author):
        return context.labels()(NodeKey(bytes.fromhex(address))) or address[:8]
    try:
        node = resolve(replica, address)
    except NotFound:
        display_name = read_fields(replica, message).register(NS_PLAIN, _RECIPIENT_NAME)
        return display_name if isinstance(display_name, str) else address[:8]
    name = title_of(replica, node)
    return name if kind_of(replica.store, node) == "agent" else f"the holder of {name}"
