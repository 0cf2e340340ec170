"""
The agents that hold claims of a key that is being replaced.

The new key writes stranded claims again, but it cannot write the records of their agents, which
only the old key may write. The home therefore keeps each such agent's session and process, so that
the claim still ends when the process does.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from capability.entry import Entry
from capability.ids import WorknodeId
from capability.ops import NS_SELF, Claim, Register, Release, Result
from capability.verifier import data_of
from mesh.core.sessions import read_process
from mesh.replica.repair.rekeyed_rows import parsed_operations
from mesh.storage import local_agents
from mesh.worknode.syntax.text import to_json
from mesh.worknode.system.node_profile import AGENT_PROCESS, AGENT_SESSION


def save_claiming_agents(home: Path, entries: Iterable[Entry]) -> None:
    """Record the agents with an open claim in *entries*, the old key's log. Raises OSError."""
    holders: dict[WorknodeId, bytes] = {}
    fields: dict[tuple[bytes, str], str] = {}
    for data in filter(None, map(data_of, entries)):
        for _, op in parsed_operations(data):
            match op.payload:
                case Claim():
                    holders[op.node] = data.session
                case Release() | Result():
                    holders.pop(op.node, None)
                case Register(ns, name, value) if ns == NS_SELF:
                    fields[data.session, name] = str(to_json(value) or "")
    for session in set(holders.values()):
        if (session, AGENT_SESSION) in fields:
            process = read_process(fields.get((session, AGENT_PROCESS), ""))
            agent = local_agents.LocalAgent(fields[session, AGENT_SESSION], process)
            local_agents.save(home, session, agent)
