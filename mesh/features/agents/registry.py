"""
The agent registry: each agent session gets an item in the agents folder at its first claim.

The item's id is derived from the node's key and the session. Any replica can thus determine which
agent made a claim, and a session never gets a second item.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from capability.ids import NodeKey, WorknodeId, session_id
from capability.limits import NAME_BYTES_MAX
from capability.ops import NS_PLAIN, NS_SELF
from mesh.core import sessions
from mesh.core.writes import Create, Increment, SetRegister, Write
from mesh.node.node import Node
from mesh.observe.processes import is_running
from mesh.replica.replica import Replica
from mesh.replica.write.grants import session_of
from mesh.storage import local_agents
from mesh.storage.local_agents import LocalAgent
from mesh.worknode.lookup.reading import Readable, read_fields
from mesh.worknode.state.store import STATUS
from mesh.worknode.syntax.text import Json, from_json, id_text, to_json
from mesh.worknode.system.folders import folder_named, folder_writes
from mesh.worknode.system.node_profile import (
    AGENT_PROCESS,
    AGENT_SESSION,
    FOLDER,
    NO_SESSION,
    QUOTING,
    agent_id,
    agent_records,
    is_divided,
    own_scope,
    profile_id,
    record_id,
    with_parts,
)
from mesh.worknode.system.profile_copies import with_copies

_REGION: Final = "region"
#: Marks an agent that takes its tasks with the SDK's `work()` or `serve`, and so is a worker.
_LOOP: Final = "_loop"
#: The prefix of the counters of tasks that an agent has completed for other regions.
_CROSS_REGION_PREFIX: Final = "helped "
_CREDIT_PREFIX: Final = "_credited "


def agent_of(replica: Readable, author: NodeKey, session: bytes) -> WorknodeId:
    """
    Return the id of the record of the agent identified by a node's key and a session id.

    *session* is the 16-byte hash of the agent's session name, or empty for the node's default
    agent. The id is computed, so the record need not exist.
    """
    return agent_id(replica.store, author, session)


def own_agent(replica: Readable, session: str) -> WorknodeId:
    """Return the id of the record that `agent_writes` writes."""
    scope = own_scope(replica.store, replica.author)
    return record_id(replica.store, scope, replica.author, session_id(session))


def agent_writes(
    replica: Replica, session: str, process: str, *, node_name: str, region: str
) -> list[Write]:
    """
    Return the writes that create or update the record of the local agent named *session*.

    The record includes the agent's *region* and its OS *process*. There are no writes if it is up
    to date.
    """
    session_key = session_id(session)
    scope = own_scope(replica.store, replica.author)
    agent = record_id(replica.store, scope, replica.author, session_key)
    existing = read_fields(replica, agent) if replica.store.exists(agent) else None
    updates: list[Write] = []
    if sessions.has_program_id(session) and not _is_alive(process):
        # A sandbox numbers its processes by itself, so the caller's may mean nothing here. The
        # process of an earlier run of a resumed session must not end the new claim either.
        process = ""
        earlier = process_of(replica, agent)
        if earlier is not None and not is_running(earlier):
            updates.append(SetRegister(agent, NS_SELF, AGENT_PROCESS, None))
    updates += [
        SetRegister(agent, NS_SELF, name, value)
        for name, value in ((AGENT_PROCESS, process), (_REGION, region))
        if value and (existing is None or existing.register(NS_SELF, name) != value)
    ]
    if existing is not None:
        has_reconnected = existing.register(*STATUS) == "disconnected"
        return [*updates, SetRegister(agent, *STATUS, None)] if has_reconnected else updates
    title = sessions.label(session) or node_name
    return [
        *folder_writes(replica.store, FOLDER, scope),
        Create(
            folder_named(replica.store, FOLDER, scope), "agent", nonce=session_key or NO_SESSION
        ),
        SetRegister(agent, NS_PLAIN, "title", f"{title} at {node_name}" if session else title),
        SetRegister(agent, NS_SELF, AGENT_SESSION, session),
        *updates,
    ]


def loop_writes(replica: Replica, session: str) -> list[Write]:
    """Return the write that marks a local agent as one with a work loop, if it has a record."""
    key = session_id(session)
    agent = own_agent(replica, session)
    is_due = replica.store.exists(agent) and not has_loop(replica, replica.author, key)
    return [SetRegister(agent, NS_SELF, _LOOP, True)] if is_due else []


def has_loop(replica: Readable, author: NodeKey, session: bytes) -> bool:
    return read_fields(replica, agent_of(replica, author, session)).register(NS_SELF, _LOOP) is True


def profile_writes(replica: Replica, name: str, value: Json, *, node_name: str) -> list[Write]:
    """Return the writes that set a field of this node's profile, which they create if need be."""
    return profile_updates(replica, {name: value}, node_name=node_name)


def profile_updates(replica: Replica, values: Mapping[str, Json], *, node_name: str) -> list[Write]:
    """
    Like `profile_writes`, for any number of fields.

    Those that a divided profile has in parts are only noted, for `update_parts` to write.
    """
    store = replica.store
    stored = {name: from_json(it) for name, it in values.items()}
    if is_divided(store, replica.author):
        store.undivided |= {name: stored.pop(name) for name in QUOTING.intersection(values)}
    if not values:
        return []
    profile = profile_id(store, replica.author)
    creation = agent_writes(replica, "", "", node_name=node_name, region="")
    return [*creation, *(SetRegister(profile, NS_SELF, name, it) for name, it in stored.items())]


def profile_field(replica: Readable, author: NodeKey, name: str) -> Json:
    """Return a field that a node has set in its profile."""
    store = replica.store
    value = to_json(read_fields(replica, profile_id(store, author)).register(NS_SELF, name))
    if store.scopes.has_subtrees and name in QUOTING:
        value = with_parts(store, author, name, value)
    return with_copies(store, author, name, value) if store.scopes.restricted else value


def _is_alive(process: str) -> bool:
    parsed = sessions.read_process(process)
    return parsed is not None and is_running(parsed)


def cross_region_writes(
    replica: Readable, session: str, *, region: str, helper: str, is_own: bool
) -> list[Write]:
    """
    Return the write that counts a task of *region* as the help of the region *helper*, if it is.

    Only an agent can write its record, so the reviewer or lander that completes a delivery counts
    it on its own, in the helper's name. *is_own* means that the session is in the helper's region.
    """
    if not helper or region in {"", helper}:
        return []
    agent = own_agent(replica, session)
    name = _CROSS_REGION_PREFIX + region if is_own else f"{_CREDIT_PREFIX}{helper}\t{region}"
    return [Increment(agent, NS_SELF, name, 1)] if len(name.encode()) <= NAME_BYTES_MAX else []


def region_of(replica: Readable, agent: WorknodeId) -> str:
    """Return the region in which an agent last worked; empty if it has none."""
    region = read_fields(replica, agent).register(NS_SELF, _REGION)
    return region if isinstance(region, str) else ""


def cross_region_counts(replica: Readable) -> dict[str, Counter[str]]:
    """
    Count the tasks that were meant for one region but completed by agents in another.

    The result is keyed by the agents' region, and then by the tasks'. Cost: O(agents).
    """
    counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for agent in agent_records(replica.store):
        reader = read_fields(replica, agent)
        region = reader.register(NS_SELF, _REGION)
        for ns, name, _ in reader.cell_keys():
            if ns == NS_SELF and name.startswith(_CROSS_REGION_PREFIX) and isinstance(region, str):
                counts[region][name.removeprefix(_CROSS_REGION_PREFIX)] += reader.total(ns, name)
            elif ns == NS_SELF and name.startswith(_CREDIT_PREFIX):
                helper, _, helped = name.removeprefix(_CREDIT_PREFIX).partition("\t")
                counts[helper][helped] += reader.total(ns, name)
    return dict(counts)


def session_name(replica: Readable, agent: WorknodeId) -> str:
    """Return the session name under which an agent acts on its node; empty if not known here."""
    name = read_fields(replica, agent).register(NS_SELF, AGENT_SESSION)
    return name if isinstance(name, str) else ""


def session_label(replica: Replica, author: NodeKey, session: bytes) -> str | None:
    """Return the display name for an agent's session id on node *author*; None if unknown."""
    if not session:
        return None
    if name := session_name(replica, agent_of(replica, author, session)):
        return sessions.label(name)
    for act in replica.entry_store.ledger.grants_held(author):
        grant = act.grant
        if act.header.author == author and grant is not None and session_of(grant) == session:
            return grant.label
    return None


def process_of(replica: Readable, agent: WorknodeId) -> sessions.Process | None:
    """Return the OS process whose exit means that the agent is gone; None if none is recorded."""
    process = read_fields(replica, agent).register(NS_SELF, AGENT_PROCESS)
    return sessions.read_process(process) if isinstance(process, str) else None


def local_agent(node: Node, session: bytes) -> LocalAgent:
    """Return the name and the process of the session with this id on *node*."""
    agent = agent_of(node.replica, node.node_key, session)
    if not node.replica.store.exists(agent):
        return local_agents.load(node.home.path, session) or LocalAgent("", None)
    return LocalAgent(session_name(node.replica, agent), process_of(node.replica, agent))


def register_locally(node: Node, session: str, process: str) -> None:
    """Note in the home what `agent_writes` would record, if the node may not write that."""
    key = session_id(session)
    found = sessions.read_process(process) or local_agent(node, key).process
    if sessions.has_program_id(session) and found is not None and not is_running(found):
        found = None
    with suppress(OSError):  # The write that follows reports a full disk.
        local_agents.save(node.home.path, key, LocalAgent(session, found))


def agent_name(replica: Readable, agent: WorknodeId) -> str:
    """Return an agent's display name; empty if this node has no record of the agent."""
    name = read_fields(replica, agent).register(NS_PLAIN, "title")
    return name if isinstance(name, str) else ""


def agent_record_id(replica: Readable, agent: WorknodeId) -> str | None:
    """
    Return the id of an agent's record as text, or None if the record does not exist.

    An agent has no record if it lacks the permission to create one.
    """
    return id_text(agent) if replica.store.exists(agent) else None
