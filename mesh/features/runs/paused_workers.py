"""
The workers in trouble on every machine: paused, slowed, with held jobs, or having given up.

A job is *held* while its interrupted handler has not returned. Each node reads the state of its own
workers from the registries, and copies it to its profile for the other nodes. The node writes when
a worker pauses or resumes, and at most every `REWORD_MS` when only the reason changes.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from capability.ids import NodeKey
from capability.ops import NS_SELF
from crdt.hlc import milliseconds
from mesh.core.sessions import Process
from mesh.features.agents.claim_views import is_unresponsive
from mesh.features.agents.publishers import publishers
from mesh.features.agents.registry import profile_field, profile_writes
from mesh.node.node import Node
from mesh.observe.processes import is_running
from mesh.operations.context import Context
from mesh.storage.loop_registry import loop_registrations
from mesh.storage.worker_registry import Stop, last_stop, registrations, resumes_at_ms
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.system import node_profile
from mesh.worknode.system.node_profile import has_left, profile_id

PAUSED: Final = node_profile.PAUSED
_HELD_JOBS: Final = node_profile.HELD_JOBS
_SLOWED: Final = node_profile.SLOWED
_STOPPED: Final = node_profile.STOPPED
#: Limits on one machine's workers and on the length of a reason, so that all fit in one field.
WORKERS_MAX: Final = 16
_REASON_CHARACTERS_MAX: Final = 300
#: If only a reason's text has changed, it is published at most this often, because each probe of a
#: paused worker may word its error differently.
REWORD_MS: Final = 30 * 60_000
#: How long a worker that gave up is shown: a long weekend. Its machine may never run a worker
#: again, and so never clear the record.
STOPPED_MS: Final = 3 * 86_400_000


#: A `mesh work` process, or one of a process's Python loops with its number.
type WorkerId = tuple[Process, int | None]


def worker_names(workers: Collection[WorkerId]) -> dict[WorkerId, str]:
    """
    Name the workers of one machine, each differently.

    Workers in different containers may have the same process id. Only those get their long names.
    """
    counts = Counter(map(_short_name, set(workers)))
    names = {}
    for worker in workers:
        is_unique = counts[_short_name(worker)] == 1
        names[worker] = _short_name(worker) if is_unique else _long_name(worker)
    return names


def _short_name(worker: WorkerId) -> str:
    process, number = worker
    return str(process.pid) if number is None else f"{process.pid}-{number}"


def _long_name(worker: WorkerId) -> str:
    process, _ = worker
    return f"{_short_name(worker)}@{process.began}"


def reason_of(worker: WorkerId, reasons: Mapping[str, str]) -> str | None:
    """Return a worker's entry of `pause_reasons`, under whichever name its node has listed it."""
    return reasons.get(_long_name(worker)) or reasons.get(_short_name(worker))


def _own(node: Node, field: str) -> dict[str, str]:
    """Return the reasons that belong in one field of the profile, by worker."""
    home = node.home.path
    found: dict[WorkerId, str] = {}
    if field == PAUSED:
        found = {(it.process, None): it.pause_reason() for it in registrations(home)}
    for loop in loop_registrations(home):
        trouble = loop.trouble()
        by_field = {
            PAUSED: trouble.pause,
            _HELD_JOBS: trouble.held_jobs,
            _SLOWED: trouble.slowdown,
        }
        found[loop.process, loop.number] = by_field[field]
    if not any(found.values()):
        return {}
    names = worker_names([(process, number) for process, number in found if is_running(process)])
    reasons = [(names[it], found[it][:_REASON_CHARACTERS_MAX]) for it in names if found[it]]
    return dict(reasons[:WORKERS_MAX])


async def publish(node: Node) -> None:
    """Tell the other nodes which of this machine's workers are in trouble, if that has changed."""
    await node.settled()
    await _publish_stop(node)
    for field in (PAUSED, _HELD_JOBS, _SLOWED):
        await _publish_reasons(node, field)


async def publish_resumptions(node: Node) -> None:
    """
    Tell the other nodes at once if a worker that they know as paused has resumed.

    Until they hear of it, their broken workers do not leave tasks to that worker, and fail them.
    """
    published = paused_count(node, node.node_key)
    if published and len(_own(node, PAUSED)) < published:
        await _publish_reasons(node, PAUSED)


async def _publish_reasons(node: Node, field: str) -> None:
    replica = node.replica
    own = _own(node, field)
    published = profile_field(replica, node.node_key, field) or {}
    if own == published:
        return
    profile = read_fields(replica, profile_id(replica.store, node.node_key))
    is_recent = node.now().wall_ms - milliseconds(profile.stamp(NS_SELF, field)) < REWORD_MS
    if not (is_recent and isinstance(published, dict) and _ends(own) == _ends(published)):
        await node.submit(profile_writes(replica, field, own or None, node_name=node.name))


def _ends(reasons: Mapping[str, object]) -> dict[str, int | None]:
    """Return when each worker resumes, if that is known."""
    return {worker: resumes_at_ms(str(reason)) for worker, reason in reasons.items()}


def paused_count(node: Node, author: NodeKey) -> int:
    """Count the workers that a machine has published as paused."""
    reasons = profile_field(node.replica, author, PAUSED)
    return len(reasons) if isinstance(reasons, dict) else 0


def pause_reasons(node: Node, author: NodeKey) -> dict[str, str]:
    """Return why a machine's workers have paused, by their names."""
    return _reasons(node, author, PAUSED)


def _reasons(node: Node, author: NodeKey, field: str) -> dict[str, str]:
    if author == node.node_key:
        return _own(node, field)
    published = profile_field(node.replica, author, field)
    return {name: str(it) for name, it in published.items()} if isinstance(published, dict) else {}


def _own_stop(node: Node) -> list[str | int] | None:
    stop = last_stop(node.home.path)
    return None if stop is None else [stop.reason[:_REASON_CHARACTERS_MAX], stop.hint, stop.at_ms]


async def _publish_stop(node: Node) -> None:
    if (own := _own_stop(node)) != profile_field(node.replica, node.node_key, _STOPPED):
        await node.submit(profile_writes(node.replica, _STOPPED, own, node_name=node.name))


def stopped_workers(context: Context) -> Iterator[tuple[str, str, Stop]]:
    """Yield the node id, name and `Stop` of each machine, up or down, whose worker gave up."""
    node = context.node
    replica = context.node.replica
    for author in publishers(node, _STOPPED):
        is_own = author == node.node_key
        match _own_stop(node) if is_own else profile_field(replica, author, _STOPPED):
            case [str(reason), str(hint), int(at_ms)] if abs(
                node.now().wall_ms - at_ms
            ) < STOPPED_MS and not has_left(replica.store, author):
                machine = context.labels()(author) or author.hex()[:8]
                yield author.hex(), machine, Stop(reason, hint, at_ms)


def paused_machines(context: Context) -> Iterator[tuple[str, str, list[str]]]:
    """Yield the node id and name of each responsive machine with paused workers, and why."""
    return _machines(context, PAUSED)


def machines_with_held_jobs(context: Context) -> Iterator[tuple[str, str, list[str]]]:
    """Like `paused_machines`, for jobs whose interrupted handlers have not returned."""
    return _machines(context, _HELD_JOBS)


def slowed_machines(context: Context) -> Iterator[tuple[str, str, list[str]]]:
    """Like `paused_machines`, for loops that run fewer jobs because of a rate limit."""
    return _machines(context, _SLOWED)


def _machines(context: Context, field: str) -> Iterator[tuple[str, str, list[str]]]:
    node = context.node
    replica = context.node.replica
    for author in publishers(node, field):
        is_own = author == node.node_key
        if not (paused := _reasons(node, author, field)):
            continue
        if is_own or not (is_unresponsive(context, author) or has_left(replica.store, author)):
            machine = context.labels()(author) or author.hex()[:8]
            yield author.hex(), machine, [*paused.values()][:WORKERS_MAX]
