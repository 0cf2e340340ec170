"""
Which landers and writers are running, on every machine.

A node learns of its own from their polls of the queue, since a worker's session names its process.
It watches those processes, and writes to its profile when the first lander of a target starts and
when the last one ends. The landers of a node that has published nothing are known only by their
claims.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field
from mesh.core.errors import Denied
from mesh.core.sessions import Process, of_process, process_in, read_process
from mesh.features.agents.claim_views import is_unresponsive
from mesh.features.agents.publishers import publishers
from mesh.features.agents.registry import profile_field, profile_writes
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.observe.processes import is_running
from mesh.operations.context import Context
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.syntax.text import Json, id_text
from mesh.worknode.system import node_profile
from mesh.worknode.system.node_profile import has_left
lazy from mesh.features.landing import forge_writer
lazy from mesh.features.landing.records import Target, is_same_repository
lazy from mesh.features.landing.role import VIA_MESH, Role
lazy from mesh.operations.args import LandingQueueArgs

FIELD: Final = node_profile.LANDERS
_PUSH: Final = "push"
_FORGE: Final = "forge"
#: How often a node looks at its landers' processes.
WATCH_S: Final = 2.0
#: Queues of one machine, so that they fit in one field. Those that ended first are dropped.
QUEUES_MAX: Final = 32


class _Queue(NamedTuple):
    """The deliveries that a lander takes. An empty repository is any."""

    repository: str
    branch: str
    route: str
    under: str


class _State(NamedTuple):
    """One running lander of a queue, or else when the last one ended and whether it resigned."""

    process: str
    ended_ms: int = 0
    has_resigned: bool = False


class Presence(NamedTuple):
    """
    What one machine says of its landers for a delivery.

    Attributes:
        is_running: False also if the machine does not respond; `ended_ms` is then 0.
        has_resigned: It was a writer that exited in good order.
    """

    author: NodeKey
    is_running: bool
    ended_ms: int
    has_resigned: bool


@define
class _Landers:
    """This node's landers, and a copy of what all nodes have published."""

    own: dict[_Queue, set[Process]] = field(factory=dict)
    published: dict[NodeKey, dict[_Queue, _State]] = field(factory=dict)
    #: The version of the log when `published` was read.
    read_at: tuple[bytes, int] | None = None


def note_poll(context: Context, args: LandingQueueArgs, under: WorknodeId) -> None:
    """Note the caller of `landing_queue` as a lander, unless it only watches the queue."""
    process = process_in(context.session)
    if process is None or context.operation != "landing_queue":
        return
    route = _route(args["via"], pull_request=args["pull_request"])
    # With `--via mesh` only `mesh land` lands, and a worker without a token is never the writer.
    programs = ("lander",) if route == VIA_MESH else ("lander", "worker")
    if context.session not in (of_process(program, process) for program in programs) or (
        route == _FORGE and process not in context.services.get(forge_writer.Candidates).resigned
    ):
        return
    own = context.services.get(_Landers).own
    for branch in filter(None, (args["branch"], args["instead_of"])):
        queue = _Queue(args["repository"] or "", branch, route, id_text(under))
        # The process ids of another container mean nothing here.
        if process not in own.get(queue, ()) and is_running(process):
            own.setdefault(queue, set()).add(process)


def _route(via: str | None, *, pull_request: bool) -> str:
    return _FORGE if pull_request else VIA_MESH if via == VIA_MESH else _PUSH


def _parse(stored: Json) -> dict[_Queue, _State]:
    states = {}
    for row in stored[:QUEUES_MAX] if isinstance(stored, list) else ():
        match row:
            case [str(), str(), str(), str(), str(process), int(ended_ms), bool(has_resigned)]:
                states[_Queue(*row[:4])] = _State(process, ended_ms, has_resigned)
    return states


async def watch_landers(node: Node) -> None:
    """Publish the starts and ends of this machine's landers, until cancelled."""
    await poll(node, "landers", partial(publish, node), WATCH_S)


async def publish(node: Node) -> None:
    """Write what has changed since the last call. Cost: O(this machine's landers)."""
    await node.settled()
    landers = node.services.get(_Landers)
    before = _parse(profile_field(node.replica, node.node_key, FIELD))
    # A lander outlives a restart of its node, or has died meanwhile.
    for queue, state in before.items():
        if process := read_process(state.process):
            landers.own.setdefault(queue, set()).add(process)
    resigned = node.services.get(forge_writer.Candidates).resigned
    states = dict(before)
    gone = {p for p in set(resigned).union(*landers.own.values()) if not is_running(p)}
    for queue, processes in landers.own.items():
        if running := processes - gone:
            states[queue] = _State(min(running).text())
        elif processes:
            has_resigned = all(resigned.get(process) for process in processes)
            states[queue] = _State("", node.now().wall_ms, has_resigned)
    if states != before:
        rows = sorted(states.items(), key=lambda row: (not row[1].process, -row[1].ended_ms))
        value = [[*queue, *state] for queue, state in rows[:QUEUES_MAX]]
        # A member that may only read has no profile.
        with suppress(Denied):
            if _parse(value) != before:
                await node.submit(profile_writes(node.replica, FIELD, value, node_name=node.name))
    if gone:
        await forge_writer.end_dead_duties(node)
        landers.own = {queue: left for queue, some in landers.own.items() if (left := some - gone)}
        for process in gone:
            resigned.pop(process, None)


def _published(context: Context) -> dict[NodeKey, dict[_Queue, _State]]:
    node = context.node
    landers = context.services.get(_Landers)
    replica = node.replica
    if landers.read_at != replica.log_version:
        landers.read_at = replica.log_version
        landers.published = {
            author: states
            for author in publishers(node, FIELD)
            if (states := _parse(profile_field(replica, author, FIELD)))
        }
    return landers.published


def publishes(context: Context, author: NodeKey) -> bool:
    """Return whether the node *author* tells of its landers."""
    return author in _published(context)


def presences(context: Context, task_id: WorknodeId, target: Target) -> Iterator[Presence]:
    """Yield what is known of the landers that can take a delivery, or could before they ended."""
    store = context.node.replica.store
    repository = target["repository"]
    route = _route(target["via"], pull_request=target["pull_request"])
    for author, states in _published(context).items():
        for queue, state in states.items():
            if (
                (queue.branch, queue.route) == (target["branch"], route)
                and is_same_repository(queue.repository or None, repository)
                and queue.under in map(id_text, lineage(store, task_id))
                and (route != VIA_MESH or _has_role(context, author, queue))
            ):
                is_up = not (is_unresponsive(context, author) or has_left(store, author))
                yield Presence(author, is_up and bool(state.process), *state[1:])


def _has_role(context: Context, author: NodeKey, queue: _Queue) -> bool:
    return Role(context, queue.repository, queue.branch).stored.get("node") == author.hex()
