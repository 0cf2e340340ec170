"""Barriers with a majority of an item's hosts. `mesh.worknode.tickets.host_lists` has the rules."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial
from typing import Final

from capability.data_body import parse_op
from capability.ids import NodeKey, WorknodeId
from capability.ops import Op
from capability.verdict import Verdict
from mesh.core.errors import Denied
from mesh.core.inputs import Barrier
from mesh.core.writes import Write
from mesh.features.splits.when_apart import member_name
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices
from mesh.replica.transient import forgotten
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.swarms.hosts import Host, Hosts
from mesh.worknode.swarms.tenants import is_swarm
from mesh.worknode.tickets import host_lists as rules
from mesh.worknode.tickets.host_lists import LISTS, HostList, lists_on
from mesh.worknode.tickets.lost_tickets import Loss, loss_write

#: The time between two tries to settle a list.
_RETRY_S: Final = 1.0
_PERIOD_S: Final = 0.2
_QUIET_S: Final = 60.0


def deciding(node: Node, item: WorknodeId) -> list[HostList]:
    """Return each list of which a barrier for *item* needs a majority, the last first."""
    logs = (lists_on(node.replica, swarm) for swarm in rules.origins(node.replica.store, item))
    return rules.deciding(logs, node.founder)


def swarm_of_hosts(node: Node, task: WorknodeId) -> WorknodeId:
    """Return where to name the hosts of *task*: its nearest list, or else its outermost swarm."""
    store = node.replica.store
    above = list(rules.origins(store, task))[1:]
    with_list = (item for item in above if store.cell(item, LISTS) is not None)
    swarms = (item for item in reversed(above) if is_swarm(store, item))
    return next(with_list, None) or next(swarms, above[0])


def linked(node: Node) -> set[NodeKey]:
    return {node.node_key, *node.hellos()}


def lost_members(node: Node) -> set[bytes]:
    """Return the members that were forgotten, and have not been heard of since."""
    seen = {key: node.beats.last_beat_ms(key) for key in node.replica.entry_store.ledger.members()}
    for peer in node.known_peers():
        if peer.node:
            seen[peer.node] = max(seen.get(peer.node, 0), peer.last_seen_ms or 0)
    marks = forgotten(node.replica).items()
    unheard = {key for key, at_ms in marks if at_ms >= seen.get(NodeKey(key), 0)}
    return unheard - {node.node_key, *node.hellos()}


def short_list(node: Node, item: WorknodeId) -> HostList | None:
    """Return a deciding list of which this node cannot reach a majority."""
    present = linked(node)
    for it in deciding(node, item):
        if rules.quorums([it.hosts], node.node_key, present) is None:
            return it
    return None


def lacks_for_good(node: Node, item: WorknodeId) -> bool:
    """Whether a deciding list has too few hosts left that are not forgotten."""
    gone = lost_members(node)
    return any(len(it.hosts.besides(gone)) < it.hosts.majority for it in deciding(node, item))


def host_names(context: Context, hosts: Iterable[Host]) -> list[str]:
    """Return the present names of *hosts*, since the names in a stored list may be outdated."""
    members = context.node.replica.entry_store.ledger.members()
    keys = {host: next(filter(host.has_key, members), None) for host in hosts}
    return [member_name(context, key) if key else host.name for host, key in keys.items()]


def awaited_hosts(context: Context, item: WorknodeId) -> str:
    """Say for which hosts a barrier for *item* waits, and why."""
    node = context.node
    lists = deciding(node, item)
    short = short_list(node, item)
    awaited = short or lists[0]
    names = ", ".join(host_names(context, awaited.hosts.all))
    if awaited == rules.founders_list(node.founder):
        text = f"the founder, {names}"
    else:
        text = f"a majority of the hosts {names}"
    if awaited != lists[0]:
        text += ", since the new list of hosts is not settled"
    if short is None:
        return f"{text}; too few have answered in time"
    if unlinked := awaited.hosts.besides(linked(node)):
        text += f"; it has no link to {', '.join(host_names(context, unlinked))}"
    return text


# -- entries that are stored, but not applied ---------------------------------------------------


def _operations_in(node: Node, numbers: Iterable[int]) -> Iterator[Op]:
    for data in filter(None, map(node.replica.entry_store.data_at, numbers)):
        yield from filter(None, (parse_op(data, index) for index in range(len(data.ops))))


def _has_invalid_entries(node: Node) -> bool:
    verdicts = node.replica.entry_store.table.verdicts
    return Verdict.VOID in verdicts or Verdict.UNDECIDED in verdicts


def has_unapplied_entries(node: Node) -> bool:
    return bool(node.replica.entry_store.table.parked) or _has_invalid_entries(node)


def invalid_operations(node: Node, item: WorknodeId) -> list[Op]:
    """Return the operations on *item* that do not count, as after a revocation."""
    entries = node.replica.entry_store
    if entries.is_behind or not _has_invalid_entries(node):
        return []
    numbers = (n for n in entries.touching(item) if entries.table.verdicts[n] != Verdict.COUNTS)
    return [op for op in _operations_in(node, numbers) if op.node == item]


def is_hidden(node: Node, item: WorknodeId, name: str) -> bool:
    """
    Whether a write to a list, or to the field *name*, may be stored but unreadable.

    That happens if its entry is dated too far ahead to be applied. It also happens if the entry is
    revoked, and this node is a new member that has the state, but not yet the log.
    """
    entries = node.replica.entry_store
    if entries.is_behind:
        return has_unapplied_entries(node)
    items = set(rules.origins(node.replica.store, item))
    parked = (op for op in _operations_in(node, entries.table.parked) if op.node in items)
    return any(getattr(op.payload, "name", None) in {name, LISTS[1]} for op in parked)


# -- barriers -----------------------------------------------------------------------------------


async def passes(node: Node, lists: Iterable[Hosts]) -> bool:
    """Pass a barrier with a majority of each of the *lists*; False if that fails."""
    quorums = rules.quorums(lists, node.node_key, linked(node))
    if quorums is None:
        return False
    has_passed = await node.request(partial(Barrier, quorums=quorums))
    await node.settled()
    return has_passed is True


async def passes_barrier(node: Node, item: WorknodeId) -> bool:
    """
    Pass a barrier with a majority of each list that decides about *item*; False if that fails.

    If two nodes pass such barriers, the later one has the earlier one's writes.
    """
    asked = deciding(node, item)
    has_passed = await passes(node, [it.hosts for it in asked])
    return has_passed and rules.has_covered(asked, deciding(node, item))


async def settle(node: Node, swarm: WorknodeId) -> bool:
    """Settle a swarm's last list, if this node is on it. Return False to be called again."""
    last = max(lists_on(node.replica, swarm), default=None)
    if last is None or last.is_settled or not last.hosts.among([node.node_key]):
        return True
    asked = deciding(node, swarm)
    gone = lost_members(node)
    for lists in rules.barriers_to_settle(asked, gone):
        if not await passes(node, lists):
            return False
    is_list_hidden = is_hidden(node, swarm, LISTS[1])
    if rules.may_settle(asked, deciding(node, swarm), is_list_hidden=is_list_hidden):
        writes: list[Write] = [rules.settled_write(swarm, last)]
        if rules.may_lose_tickets(asked, gone):
            writes.append(loss_write(Loss(swarm, node.now().wall_ms)))
        try:
            await node.submit(writes)
        except Denied:
            # Another host, which has WRITE on the swarm, settles the list.
            return True
    return False


async def keep_settling(node: Node) -> None:
    """Settle each new list that names this node, until cancelled."""
    feed = ChangeFeed()
    swarms: set[WorknodeId] = set()

    async def step() -> float | None:
        await node.settled()
        changed = feed.take_notable(node.replica.store, LISTS[1])
        slices = TimeSlices(node)
        for item in changed:
            await slices.next()
            if node.replica.store.cell(item, LISTS) is not None:
                swarms.add(item)
        for swarm in sorted(swarms):
            if await settle(node, swarm):
                swarms.remove(swarm)
        return _RETRY_S if swarms else None

    await poll(node, "host lists", step, _PERIOD_S, starts_now=True, quiet_s=_QUIET_S)
