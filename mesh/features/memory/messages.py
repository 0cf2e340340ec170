"""
Messages between agents and people, with read receipts.

A message is addressed to an agent, a machine, everyone, or the current and future holders of a
task.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from functools import partial
from typing import Final, NamedTuple, TypedDict

from capability.ids import CLASS_OWN, NONCE_BYTES, NodeKey, WorknodeId, own_key, worknode_id
from capability.ops import NS_PLAIN, NS_SELF, NS_WORK
from capability.permissions import CREATE, WRITE
from crdt.cells import REGISTER, SET, RegisterCell
from mesh.core.errors import Conflict, Denied, NotFound
from mesh.core.writes import AddToSet, Create, RemoveFromSet, SetRegister, Write
from mesh.engine.hello import is_member
from mesh.features.agents.assignment import names_of
from mesh.features.agents.authority import is_person, permission_filter
from mesh.features.agents.claim_views import Caller, is_unresponsive
from mesh.features.agents.record_scopes import scope_for
from mesh.features.agents.registry import agent_of, agent_writes
from mesh.features.memory.alerts import is_open_escalation
from mesh.features.memory.handlers import caller_name, tasks_claimed_by, title_from
from mesh.features.memory.index import knowledge_index, memory_index
from mesh.operations.args import InboxArgs
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.replica.rights import may_read
from mesh.triggers.effects import PERSON
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import kind_of
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.lookup.names import ancestors_of, title_of
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.resumption.task_messages import (
    FOLDER,
    READ_BY,
    READ_MARKS,
    RECIPIENTS,
    has_messages,
    read_mark,
    read_marks,
    readers_of,
    task_messages,
    with_copies,
)
from mesh.worknode.state.store import STATUS
from mesh.worknode.syntax.fuzzy_match import searchable
from mesh.worknode.syntax.text import Json, from_json, id_bytes, id_text, to_json
from mesh.worknode.system.folders import folder_named, folder_writes, is_created_in
from mesh.worknode.system.node_profile import agent_records, machine_of, own_scope, profile_id

#: Only this many of the newest messages are checked for being unread.
RECENT_MAX: Final = 200
_NAMESAKES_MAX: Final = 5
EVERYBODY: Final = "all"
#: The address of questions. Agents are not interrupted by them, but `inbox` lists them to anyone.
PEOPLE: Final = "people"
SENDER: Final = "sender"
#: Of a message to a task: how it bears on its instructions
#: (`mesh.features.tasks.steering.instructions`).
CORRECTION: Final = "_correction"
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


class _Recipient(NamedTuple):
    """A machine or an agent. An agent *has_left* if its process is known to have ended."""

    address: str
    name: str
    machine: NodeKey
    has_left: bool = False


async def send(
    context: Context, address: str, display_name: str, text: str, *, correction: Json = None
) -> MessageView:
    """Send a message to a recipient that `address_of` has resolved."""
    replica = context.node.replica
    caller = Caller.of(context)
    sender = id_text(agent_of(replica, caller.author, caller.session))
    scope = _scope_for(context, address)
    nonce = os.urandom(NONCE_BYTES)
    fields = {
        "title": title_from(text),
        "body": text,
        SENDER: caller_name(context),
        _REPLY_TO: sender,
        _RECIPIENT_NAME: display_name,
        **({} if correction is None else {CORRECTION: from_json(correction)}),
    }
    descends = isinstance(correction, dict) and correction.get("descends") is True
    scopes = [scope, *(_subtrees_below(context, address, scope) if descends else ())]
    writes: list[Write] = []
    messages = []
    for place in scopes:
        folder = folder_named(replica.store, FOLDER, place)
        messages.append(message := worknode_id(folder, CLASS_OWN, own_key(replica.author, nonce)))
        writes += (
            *folder_writes(replica.store, FOLDER, place),
            Create(folder, "message", nonce=nonce),
        )
        writes += (SetRegister(message, NS_PLAIN, name, it) for name, it in fields.items())
        writes.append(AddToSet(message, NS_PLAIN, RECIPIENTS, address))
    await context.submit(writes)
    if names := _unable_to_read(context, address, scope):
        context.warn(f"the message does not reach {', '.join(names)}, which may not read it")
    return message_view(context, messages[0])


def _subtrees_below(context: Context, address: str, scope: WorknodeId) -> list[WorknodeId]:
    """Return the restricted subtrees within *scope* that inherit a correction of a task."""
    replica = context.node.replica
    store = replica.store
    if not store.scopes.restricted:
        return []
    item = id_bytes(address)
    readers = replica.entry_store.readers.all(context.node.now().wall_ms)
    subtrees = {it for own in readers.values() for it in own if item in store.ancestors(it)}
    may_write = permission_filter(context, CREATE | WRITE)
    return sorted(it for it in subtrees if is_created_in(store, it, scope) and may_write(it))


def _unable_to_read(context: Context, address: str, scope: WorknodeId) -> list[str]:
    """
    Name the restricted members that a message in the subtree *scope* is also addressed to.

    One to everyone gets no copies, since it may be about any project.
    """
    replica = context.node.replica
    wall_ms = context.node.now().wall_ms
    names = [
        context.labels()(member) or member.hex()[:8]
        for member in replica.store.scopes.restricted
        if address in {EVERYBODY, member.hex()}
        and replica.entry_store.readers.of(member, wall_ms)
        and not may_read(replica, member, scope, wall_ms)
    ]
    return sorted(names)[:_NAMESAKES_MAX]


def _scope_for(context: Context, address: str) -> WorknodeId:
    """Return the subtree in which both the sender and the recipient work, if there is one."""
    store = context.node.replica.store
    item = id_bytes(address)
    machine = _machine_at(context.node.replica, address) or (item and machine_of(store, item))
    if not machine:
        return scope_for(context, item if item and store.exists(item) else None)
    try:
        return scope_for(context, own_scope(store, machine))
    except Denied:
        # A restricted member may answer anyone, from its own subtree.
        return scope_for(context, None)


def _machine_at(replica: Replica, address: str) -> NodeKey | None:
    is_key = len(address) == 2 * len(replica.author) and not address.startswith(PERSON)
    return NodeKey(bytes.fromhex(address)) if is_key else None


async def address_of(context: Context, text: str) -> tuple[str, str]:
    """
    Resolve a recipient to its address and display name.

    The address is an agent or task id, a machine's key, `all`, or `@NAME` for a person.

    Raises:
        NotFound: No recipient has that name, or it is no longer a member.
        Conflict: Several recipients have that name, and no single one is known to be alive.
    """
    node = context.node
    replica = context.node.replica
    if searchable(text) == EVERYBODY or (text.startswith(PERSON) and text != PERSON):
        return searchable(text), text
    names = {**node.peer_names(), node.node_key: node.name}
    machines = [_Recipient(key.hex(), name, key) for key, name in names.items()]
    agents = {one.address: one for one in (*await _senders(context), *_agents(context))}.values()
    # Try an exact match first, because two names may differ only in case.
    for normalize in (str, searchable):
        wanted = normalize(text)
        found = [one for one in machines if wanted in {normalize(one.name), one.address}] or [
            one
            for one in agents
            if wanted in {normalize(one.name), normalize(one.name.partition(" at ")[0])}
        ]
        if found:
            return _living(context, text, found)[:2]
    try:
        return id_text(resolve(replica, text)), text
    except NotFound as error:
        unnamed = NotFound(
            f"no recipient is named {text!r:.80}",
            hint="name an agent (mesh agents), a machine (mesh peers), a task, @PERSON, or all",
        )
        unnamed.is_of_grants = error.is_of_grants
        raise unnamed from None


def _living(context: Context, text: str, namesakes: list[_Recipient]) -> _Recipient:
    """Choose the recipient that can read a message. A reinstalled machine keeps its name."""
    node = context.node
    members = [one for one in namesakes if is_member(node.replica, one.machine, node.now())]
    if not members:
        raise NotFound(
            f"the machine of {text!r:.80} is no longer a member of this mesh",
            hint="`mesh peers` lists the machines",
        )
    present = [one for one in members if not one.has_left] or members
    connected = {node.node_key, *node.hellos()}
    alive = [
        one
        for one in present
        if one.machine in connected or not is_unresponsive(context, one.machine)
    ]
    # A machine that has just gone still counts as responsive, but no longer as connected.
    best = [one for one in alive if one.machine in connected] or alive or present
    if len(best) > 1:
        choices = ", ".join(f"{one.address} ({one.name})" for one in best[:_NAMESAKES_MAX])
        raise Conflict(
            f"the name {text!r:.80} matches {len(best)} recipients", hint=f"use one of: {choices}"
        )
    if not alive:
        context.warn(f"{best[0].name} is not responding, and gets messages only if it comes back")
    return best[0]


def _agents(context: Context) -> Iterator[_Recipient]:
    replica = context.node.replica
    for agent, machine in agent_records(replica.store).items():
        has_left = read_fields(replica, agent).register(*STATUS) == "disconnected"
        yield _Recipient(id_text(agent), title_of(replica, agent), machine, has_left)


async def _senders(context: Context) -> list[_Recipient]:
    """Return the senders of recent messages, oldest first."""
    memory = await memory_index(context.node)
    replica = context.node.replica
    senders = []
    for message in reversed(memory.latest(["message"], RECENT_MAX, context.can_see)):
        reader = read_fields(replica, message)
        cell = reader.cells.get((NS_PLAIN, _REPLY_TO, REGISTER))
        name = reader.register(NS_PLAIN, SENDER)
        if isinstance(cell, RegisterCell) and isinstance(cell.value, str) and isinstance(name, str):
            senders.append(_Recipient(cell.value, name, replica.author_of(cell.dot)))
    return senders


async def inbox(context: Context, args: InboxArgs) -> list[MessageView]:
    """Return the caller's unread messages and mark them as read, or list its sent messages."""
    own_name = caller_name(context)
    if args["sent"]:
        memory = await memory_index(context.node)
        recent = memory.latest(["message"], RECENT_MAX, partial(_is_listed, context))
        listed = (message_view(context, message) for message in recent)
        return [view for view in listed if view["from"] == own_name]
    messages = await unread(context, with_questions=True)
    if args["node"]:
        wanted = resolve(context.node.replica, args["node"])
        messages = [message for message in messages if message == wanted]
    await context.node.settled()
    views = [message_view(context, message) for message in messages]
    if messages and not args["keep"]:
        await _mark_as_read(context, messages, own_name)
    return views


def _is_listed(context: Context, message: WorknodeId) -> bool:
    """Whether the caller may see a message, and none that it is a copy of."""
    copies = with_copies(context.node.replica.store, message)
    return message == next(filter(context.can_see, copies), None)


async def _mark_as_read(context: Context, messages: list[WorknodeId], reader: str) -> None:
    node = context.node
    writes: list[Write] = []
    for message in messages:
        writes.append(AddToSet(message, NS_PLAIN, READ_BY, reader))
        writes.append(SetRegister(message, NS_WORK, "status", "read"))
    try:
        await context.submit(writes)
    except Denied:
        store = node.replica.store
        profile = profile_id(store, node.node_key)
        pruned = [read_mark(*it) for it in read_marks(store, profile) if not store.exists(it[0])]
        writes = agent_writes(node.replica, "", "", node_name=node.name, region="")
        writes += (RemoveFromSet(profile, NS_SELF, READ_MARKS, it) for it in pruned[:RECENT_MAX])
        writes += (AddToSet(profile, NS_SELF, READ_MARKS, read_mark(it, reader)) for it in messages)
        await node.submit(writes)


async def unread(context: Context, *, with_questions: bool = False) -> list[WorknodeId]:
    """Return the caller's unread messages, newest first."""
    memory = await memory_index(context.node)
    replica = context.node.replica
    caller = Caller.of(context)
    addresses = {EVERYBODY, caller.author.hex()}
    addresses.add(id_text(agent_of(replica, caller.author, caller.session)))
    tasks = tasks_claimed_by(context, caller)
    addresses.update(map(id_text, tasks))
    inherited = {message for task in tasks for message in inherited_messages(replica, task)}
    addresses.update(PERSON + name for name in names_of(context, caller))
    with_questions = with_questions or is_person(context, surely=True)
    own_name = caller_name(context)
    messages = []
    for message in memory.latest(
        ["message"],
        RECENT_MAX,
        lambda it: context.can_see(it) if it in inherited else _is_listed(context, it),
    ):
        reader = read_fields(replica, message)
        recipients = set(map(str, reader.members(NS_PLAIN, RECIPIENTS, SET)))
        is_mine = message in inherited or not addresses.isdisjoint(recipients)
        if with_questions and PEOPLE in recipients and (alert := replica.store.parent(message)):
            is_mine = is_open_escalation(replica, alert)
        is_read = own_name in readers_of(replica.store, message, lambda it: it == caller.author)
        if is_mine and not is_read and reader.register(NS_PLAIN, SENDER) != own_name:
            messages.append(message)
    return messages


async def messages_to(context: Context, task: WorknodeId) -> list[WorknodeId]:
    """Return the messages to a task's holders, read or not; of triggers, only the recent ones."""
    if not has_messages(context.node.replica.store):
        return []
    memory = await knowledge_index(context.node)
    replica = context.node.replica
    recent = (
        message
        for message in memory.latest(["message"], RECENT_MAX, partial(_is_listed, context))
        if id_text(task) in read_fields(replica, message).members(NS_PLAIN, RECIPIENTS, SET)
    )
    return sorted({*recent, *task_messages(replica.store, task)})


def inherited_messages(replica: Replica, task: WorknodeId) -> Iterator[WorknodeId]:
    """
    Yield people's messages to the tasks above *task*.

    A check inherits none, since it is about work that is delivered. Those sent before 0.5.0 lack
    the mark, and would flag work whose worker was never asked to pass them on.
    """
    store = replica.store
    for above in ancestors_of(store, task):
        for message in task_messages(store, above, heir=task):
            mark = to_json(read_fields(replica, message).register(NS_PLAIN, CORRECTION))
            if isinstance(mark, dict) and mark.get("descends") and not checked_task(store, task):
                yield message


def message_view(context: Context, message: WorknodeId) -> MessageView:
    """Describe a message with the names of its sender, recipient and readers."""
    view = context.view(message)
    fields = view["fields"]
    store = context.node.replica.store
    readers = (readers_of(store, it, lambda _: True) for it in with_copies(store, message))
    return {
        "id": view["id"],
        "short": view["short"],
        "title": view["title"],
        "from": fields.get(SENDER) or view["created"]["by"],
        "to": [_name(context, message, address) for address in fields.get(RECIPIENTS) or ()],
        "text": fields.get("body") or view["title"],
        "at": view["created"]["at"],
        "read_by": sorted(set().union(*readers)),
    }


def _name(context: Context, message: WorknodeId, address: str) -> str:
    """Return the display name for an address in *message*."""
    replica = context.node.replica
    if address in {EVERYBODY, PEOPLE} or address.startswith(PERSON):
        return address
    if machine := _machine_at(replica, address):
        return context.labels()(machine) or address[:8]
    try:
        node = resolve(replica, address)
    except NotFound:
        display_name = read_fields(replica, message).register(NS_PLAIN, _RECIPIENT_NAME)
        return display_name if isinstance(display_name, str) else address[:8]
    name = title_of(replica, node)
    return name if kind_of(replica.store, node) == "agent" else f"the holder of {name}"
