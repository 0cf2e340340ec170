"""Whose a task is: who holds it, and to whom it was assigned, by any name that they go by."""

from __future__ import annotations

import getpass
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from capability.ops import NS_PLAIN
from crdt.cells import SET
from mesh.core import sessions
from mesh.features.agents.claim_views import Caller
from mesh.features.agents.registry import agent_name, agent_of
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.fuzzy_match import searchable
from mesh.worknode.reading import look


def mine(context: Context, given: dict[str, Any]) -> Callable[[bytes], bool]:
    """Whether the caller holds a Worknode, or is assigned to it."""
    replica, caller = context.node.replica, Caller.of(context, given)
    names = names_of(context, caller, given)

    def is_mine(node: bytes) -> bool:
        holder = replica.store.course(node).holder
        if holder is not None and caller.has_made(replica, holder):
            return True
        return any(searchable(one) in names for one in assignees(replica, node))

    return is_mine


def assignees(replica: Replica, node: bytes) -> list[str]:
    """Who is to do it, as they were named."""
    found = look(replica, node).members(NS_PLAIN, "assignees", SET)
    return sorted(one for one in found if isinstance(one, str))


def name_of(context: Context, given: dict[str, Any]) -> str:
    """What the caller is called where tasks are assigned."""
    return sessions.label(given["session"] or "") or context.node.name


def names_of(context: Context, caller: Caller, given: dict[str, Any]) -> frozenset[str]:
    """All that the caller is called, as names are compared."""
    replica = context.node.replica
    agent = agent_name(replica, agent_of(replica, caller.author, caller.session))
    names = {context.node.name, sessions.label(given["session"] or ""), agent}
    with suppress(OSError, KeyError):  # Nobody here has the number of this process's user.
        names.add(getpass.getuser())
    return frozenset(searchable(name) for name in names if name)
