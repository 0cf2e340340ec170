"""Whether this node has the majority of each swarm's hosts, and which of them it misses."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final, NamedTuple, TypedDict

from capability.ids import NodeKey, WorknodeId
from mesh.core.waits import new_wait
from mesh.features.reporting.waiting.waits import Found
from mesh.features.splits import host_lists
from mesh.features.splits.majority import works_in
from mesh.features.splits.when_apart import heard_hosts, minority_remedy, minority_text
from mesh.operations.context import Context
from mesh.worknode.lookup.names import path_of
from mesh.worknode.swarms.hosts import Hosts
from mesh.worknode.syntax.text import id_text

HOSTS_MISSING: Final = "hosts_missing"


class HostView(TypedDict):
    """A swarm's host. `node_id` is the start of its id, and `name` its name in the stored list."""

    name: str
    node_id: str
    is_linked: bool


class MajorityView(TypedDict):
    """
    A swarm's hosts, as this node reaches them.

    Attributes:
        needed: How many hosts are a majority.
        only_once_steps: Whether only `once` steps need the majority, as under
            `when_apart=continue`.
        stops_work: Whether this node is a host or has workers there, and must start nothing.
        is_settled: Whether the list has taken over the tickets of `once` steps. Until then, those
            steps also need a majority of each list in *earlier*.
    """

    id: str
    path: str
    hosts: list[HostView]
    needed: int
    has_majority: bool
    only_once_steps: bool
    stops_work: bool
    is_settled: bool
    earlier: list[list[str]]


class _Reach(NamedTuple):
    """The hosts of *swarm* to which this node has a link, and itself if it is one."""

    swarm: WorknodeId
    hosts: Hosts
    linked: frozenset[NodeKey]
    only_once_steps: bool
    #: Whether this node is a host or has a worker there. Any other node needs no such links.
    takes_part: bool

    @property
    def has_majority(self) -> bool:
        return len(self.linked) >= self.hosts.majority

    @property
    def stops_work(self) -> bool:
        return self.takes_part and not self.has_majority and not self.only_once_steps


def _reaches(context: Context) -> Iterator[_Reach]:
    node = context.node
    for swarm, hosts in node.tasks.settings.named_hosts().items():
        if context.can_see(swarm):
            linked = hosts.among([node.node_key, *node.hellos()])
            only_once_steps = node.tasks.settings.hosts_of([swarm]) is None
            takes_part = node.node_key in linked or works_in(node, node.node_key, swarm)
            yield _Reach(swarm, hosts, linked, only_once_steps, takes_part)


def _view(context: Context, reach: _Reach) -> MajorityView:
    missing = reach.hosts.besides(reach.linked)
    earlier = host_lists.deciding(context.node, reach.swarm)[1:]
    return {
        "id": id_text(reach.swarm),
        "path": path_of(context.node.replica, reach.swarm),
        "hosts": [
            {"name": host.name, "node_id": host.key_start.hex(), "is_linked": host not in missing}
            for host in reach.hosts.all
        ],
        "needed": reach.hosts.majority,
        "has_majority": reach.has_majority,
        "only_once_steps": reach.only_once_steps,
        "stops_work": reach.stops_work,
        "is_settled": not earlier,
        "earlier": [host_lists.host_names(context, it.hosts.all) for it in earlier],
    }


def majority_views(context: Context) -> list[MajorityView]:
    return [_view(context, reach) for reach in _reaches(context)]


def majority_view(context: Context, swarm: WorknodeId) -> MajorityView | None:
    """Return None unless *swarm* itself names hosts."""
    return next((_view(context, it) for it in _reaches(context) if it.swarm == swarm), None)


# -- problems -----------------------------------------------------------------------------------


def lost_majorities(context: Context) -> Iterator[tuple[WorknodeId, str, str]]:
    """Yield each swarm in which this node must start nothing, with a message and a remedy."""
    for reach in _reaches(context):
        if reach.stops_work:
            path = path_of(context.node.replica, reach.swarm)
            remedy = minority_remedy(context, reach.swarm, reach.hosts, reach.linked)
            yield reach.swarm, minority_text(reach.hosts, reach.linked, path), remedy


def missing_hosts(context: Context) -> Iterator[Found]:
    """Yield each swarm's missing hosts. The checks `peers` and `majority` raise the alerts."""
    node = context.node
    for reach in _reaches(context) if context.is_running else ():
        hosts = reach.hosts
        near = reach.linked if reach.takes_part else reach.linked | heard_hosts(node, hosts)
        if missing := hosts.besides(near):
            message = (
                f"this machine reaches {len(near)} of the {len(hosts.all)} hosts of "
                f"{path_of(node.replica, reach.swarm)}, and misses "
                f"{', '.join(host.name for host in missing)}"
            )
            work = "`once` steps" if reach.only_once_steps else "tasks"
            hint = f"its {work} need {hosts.majority} hosts; see why they are away: mesh peers"
            wait = new_wait(HOSTS_MISSING, message, hint, needs_person=False)
            yield Found(wait, id_text(reach.swarm))
