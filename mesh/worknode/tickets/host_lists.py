"""
Which lists of hosts decide about a `once` step, also while a swarm's list changes.

Each list that a swarm is given is appended to a log on that swarm. A list is *settled* once one of
its hosts has passed a barrier with it and with the lists before it, and then another barrier with
it alone. Its majority then stores all that the earlier majorities did. Until then, the earlier
lists count as well. If two lists are given concurrently, the barriers of one will reveal the other.
Only the last known list is ever settled.

Before a swarm's first list come those of the swarms above, and before all of them the founder
alone. "Above" follows origins, as grants do, since the sides may disagree about a move.

The rules are the pure functions at the end. `mesh.features.splits.host_lists` passes the barriers.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_CONFIG, NS_PLAIN
from crdt.cells import LOG, CellKey
from crdt.hlc import milliseconds
from mesh.core.inputs import Quorum
from mesh.core.writes import Append
from mesh.worknode.lookup.reading import Readable, log
from mesh.worknode.state.store import Store
from mesh.worknode.swarms.hosts import Host, Hosts

#: On a swarm: each list that it was given. Every replica requires ADMIN in this namespace.
LISTS: Final[CellKey] = (NS_CONFIG, "_host_lists", LOG)
#: On a swarm: the `at` of each settled list. A record counts only if one of that list's hosts has
#: written it.
SETTLED: Final[CellKey] = (NS_PLAIN, "_host_lists_settled", LOG)
#: Tells apart two lists with the same timestamp.
_AUTHOR_BYTES: Final = 8


class HostList(NamedTuple):
    """One list that a swarm was given."""

    #: When and by whom it was given, as text that sorts by time. A list given again is a new one.
    at: str
    hosts: Hosts
    is_settled: bool


def list_write(swarm: WorknodeId, hosts: Hosts) -> Append:
    return Append(swarm, *LISTS[:2], hosts.text())


def settled_write(swarm: WorknodeId, settled: HostList) -> Append:
    return Append(swarm, *SETTLED[:2], settled.at)


def lists_on(replica: Readable, swarm: WorknodeId) -> list[HostList]:
    settlements = log(replica, swarm, *SETTLED[:2])
    found = []
    for hlc, author, value in log(replica, swarm, *LISTS[:2]):
        if hosts := Hosts.read(value):
            at = f"{hlc:016x}{author[:_AUTHOR_BYTES].hex()}"
            settlers = [signer for _, signer, named in settlements if named == at]
            found.append(HostList(at, hosts, is_settled=bool(hosts.among(settlers))))
    return found


def was_settled_before(replica: Readable, swarm: WorknodeId, at_ms: int) -> bool:
    """Whether a swarm's own hosts had its tickets by then."""
    return any(milliseconds(hlc) < at_ms for hlc, _, _ in log(replica, swarm, *SETTLED[:2]))


def origins(store: Store, item: WorknodeId) -> Iterator[WorknodeId]:
    """Yield *item*, the parent with which it was created, and so on."""
    yield item
    while (origin := store.origins.get(item)) is not None:
        item = origin.parent
        yield item


def founders_list(founder: NodeKey) -> HostList:
    return HostList("", Hosts((Host.of("the founder", founder),)), is_settled=True)


# -- the rules ----------------------------------------------------------------------------------


def deciding(logs: Iterable[Iterable[HostList]], founder: NodeKey) -> list[HostList]:
    """
    Return each list of which a barrier needs a majority: from the last, back to a settled one.

    *logs* has the lists of an item and of each of its origins, the nearest first.
    """
    found = []
    for records in logs:
        for record in sorted(records, reverse=True):
            found.append(record)
            if record.is_settled:
                return found
    return [*found, founders_list(founder)]


def quorums(
    lists: Iterable[Hosts], own: NodeKey, linked: Collection[NodeKey]
) -> tuple[Quorum, ...] | None:
    """Return the peers that a barrier with these *lists* needs; None if too few are *linked*."""
    found = []
    for hosts in lists:
        present = hosts.among([own, *linked])
        if len(present) < hosts.majority:
            return None
        needed = hosts.majority - 1 if own in present else hosts.majority
        found.append(Quorum(needed, tuple(sorted(present - {own}))))
    return tuple(found)


def has_covered(asked: Iterable[HostList], deciding_now: Iterable[HostList]) -> bool:
    """Whether a barrier with the lists *asked* counts: it has revealed no new deciding list."""
    covered = {(it.at, it.hosts) for it in asked}
    return all((it.at, it.hosts) in covered for it in deciding_now)


def barriers_to_settle(lists: Sequence[HostList], gone: Collection[bytes]) -> list[list[Hosts]]:
    """
    Return the barriers that settle the first of the deciding *lists*, in their order.

    The first barrier fetches the earlier majorities' tickets, and the second stores them on the new
    majority. The earlier lists omit the hosts that a person has declared *gone*, since there is no
    other way past a lost majority.
    """
    last = lists[0].hosts
    earlier = [Hosts(tuple(it.hosts.besides(gone))) for it in lists[1:]]
    return [[last, *(hosts for hosts in earlier if hosts.all)], [last]]


def may_lose_tickets(lists: Sequence[HostList], gone: Collection[bytes]) -> bool:
    """Whether the `barriers_to_settle` may miss all the hosts that have stored a ticket."""
    for earlier in lists[1:]:
        left = Hosts(tuple(earlier.hosts.besides(gone)))
        asked = left.majority if left.all else 0
        if earlier.hosts.majority + asked <= len(earlier.hosts.all):
            return True
    return False


def may_settle(
    asked: Sequence[HostList], deciding_now: Sequence[HostList], *, is_list_hidden: bool
) -> bool:
    """Whether the first list of *asked* is settled, given that its barriers have been passed."""
    return list(asked) == list(deciding_now) and not is_list_hidden
