"""Assignment: whether a task is the caller's, under any of the caller's names."""

from __future__ import annotations

import getpass
from collections.abc import Callable
from contextlib import suppress

from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.cells import SET
from mesh.core import sessions
from mesh.features.agents.claim_views import Caller
from mesh.features.agents.registry import agent_name, agent_of
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.fuzzy_match import searchable


def ownership_filter(context: Context) -> Callable[[WorknodeId], bool]:
    """Return a predicate for whether the caller has claimed an item or is assigned to it."""
    replica = context.node.replica
    caller = Caller.of(context)
    names = names_of(context, caller)

    def is_mine(worknode_id: WorknodeId) -> bool:
        holder = replica.store.task_state(worknode_id).holder
        if holder is not None and caller.has_made(replica, holder):
            return True
        return any(searchable(name) in names for name in assignees(replica, worknode_id))

    return is_mine


def assignees(replica: Replica, worknode_id: WorknodeId) -> list[str]:
    """Return the names of those assigned to a task or other item, sorted and not normalized."""
    members = read_fields(replica, worknode_id).members(NS_PLAIN, "assignees", SET)
    return sorted(name for name in members if isinstance(name, str))


def name_of(context: Context) -> str:
    """Return the name to record when assigning a task to the caller: its agent or node name."""
    return sessions.label(context.session) or context.node.name


def names_of(context: Context, caller: Caller) -> frozenset[str]:
    """
    Return every name by which a task may be assigned to the caller, normalized for matching.

    These are its agent, session and node names, and the name of the OS user that runs the node.
    """
    replica = context.node.replica
    agent = agent_name(replica, agent_of(replica, caller.author, caller.session))
    names = {context.node.name, sessions.label(context.session), agent}
    names.add(sessions.worker_name(context.session))
    with suppress(OSError, KeyError):  # The process's user id may have no name.
        names.add(getpass.getuser())
    return frozenset(searchable(name) for name in names if name)
