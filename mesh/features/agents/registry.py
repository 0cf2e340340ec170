"""
The agent registry: each session gets a Worknode in the agents folder at its first claim.

The id is derived from the node's key and the session. Any replica can thus tell whose a claim is,
and a session never gets a second Worknode.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from typing import Final

from capability.ids import CLASS_OWN, NodeKey, WorknodeId, own_key, session_id, worknode_id
from capability.ops import NS_PLAIN, NS_SELF
from mesh.core import sessions
from mesh.core.writes import Create, Increment, SetRegister, Write
from mesh.observe.processes import is_running
from mesh.replica.replica import Replica
from mesh.replica.write.grants import session_of
from mesh.worknode.folders import folder_writes
from mesh.worknode.node_profile import FOLDER, NO_SESSION, folder_of
from mesh.worknode.reading import Readable, read_fields
from mesh.worknode.store import STATUS
from mesh.worknode.text import id_text

#: The agent's fields for its session name, and for the process whose exit ends the session.
_SESSION: Final = "session"
_PROCESS: Final = "process"
_REGION: Final = "region"
#: The prefix of the counters of tasks that an agent has completed for other regions.
_CROSS_REGION_PREFIX: Final = "helped "


def folder(replica: Readable) -> WorknodeId:
    """Return the id of the agents folder, whether or not it exists."""
    return folder_of(replica.store.root)


def agent_of(replica: Readable, author: NodeKey, session: bytes) -> WorknodeId:
    """Return the id of a session's agent. *session* is `H16(session, name)` or empty."""
    return worknode_id(folder(replica), CLASS_OWN, own_key(author, session or NO_SESSION))


def agent_writes(
    replica: Replica, session: str, process: str, *, node_name: str, region: str
) -> list[Write]:
    """
    Return the writes that create a session's agent, or update its machine group and OS *process*.

    There are none if it is up to date.
    """
    session_key = session_id(session)
    agent, parent = agent_of(replica, replica.author, session_key), folder(replica)
    existing = read_fields(replica, agent) if replica.store.exists(agent) else None
    updates: list[Write] = []
    if sessions.has_program_id(session) and not _is_alive(process):
        # A sandbox numbers its processes by itself, so the caller's may mean nothing here. The
        # process of an earlier run of a resumed session must not end the new claim either.
        process, earlier = "", process_of(replica, agent)
        if earlier is not None and not is_running(earlier):
            updates.append(SetRegister(agent, NS_SELF, _PROCESS, None))
    updates += [
        SetRegister(agent, NS_SELF, name, value)
        for name, value in ((_PROCESS, process), (_REGION, region))
        if value and (existing is None or existing.register(NS_SELF, name) != value)
    ]
    if existing is not None:
        has_reconnected = existing.register(*STATUS) == "disconnected"
        return [*updates, SetRegister(agent, *STATUS, None)] if has_reconnected else updates
    title = sessions.label(session) or node_name
    return [
        *folder_writes(replica.store, FOLDER),
        Create(parent, "agent", nonce=session_key or NO_SESSION),
        SetRegister(agent, NS_PLAIN, "title", f"{title} at {node_name}" if session else title),
        SetRegister(agent, NS_SELF, _SESSION, session),
        *updates,
    ]


def _is_alive(process: str) -> bool:
    parsed = sessions.read_process(process)
    return parsed is not None and is_running(parsed)


def cross_region_write(replica: Readable, session: str, region: str) -> Write:
    """Return the write that counts one more task completed for another region."""
    agent = agent_of(replica, replica.author, session_id(session))
    return Increment(agent, NS_SELF, _CROSS_REGION_PREFIX + region, 1)


def cross_region_counts(replica: Readable) -> dict[str, Counter[str]]:
    """Count, per region, the tasks completed for each other region. Cost: O(agents)."""
    counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for agent in replica.store.tree.family(folder(replica)):
        reader = read_fields(replica, agent)
        region = reader.register(NS_SELF, _REGION)
        for ns, name, _ in reader.cell_keys():
            if ns == NS_SELF and name.startswith(_CROSS_REGION_PREFIX) and isinstance(region, str):
                counts[region][name.removeprefix(_CROSS_REGION_PREFIX)] += reader.total(ns, name)
    return dict(counts)


def session_name(replica: Readable, agent: WorknodeId) -> str:
    """Return an agent's session name; empty if it is unknown here."""
    name = read_fields(replica, agent).register(NS_SELF, _SESSION)
    return name if isinstance(name, str) else ""


def session_label(replica: Replica, author: NodeKey, session: bytes) -> str | None:
    """Return the name of a session on any node; None if it has none or is unknown here."""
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
    """Return the process whose exit ends an agent's session; None if there is none."""
    process = read_fields(replica, agent).register(NS_SELF, _PROCESS)
    return sessions.read_process(process) if isinstance(process, str) else None


def agent_name(replica: Readable, agent: WorknodeId) -> str:
    """Return an agent's display name; empty if it is unknown here."""
    name = read_fields(replica, agent).register(NS_PLAIN, "title")
    return name if isinstance(name, str) else ""


def agent_text(replica: Readable, agent: WorknodeId) -> str | None:
    """Return an agent's id, or None if it has no Worknode because it may not create one."""
    return id_text(agent) if replica.store.exists(agent) else None
