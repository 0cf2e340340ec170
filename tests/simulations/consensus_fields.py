"""
Agents that compete to change fields decided by Raft, and a linearizability check.

Like a user, an agent bases its change on its own replica's value and then records the decided one.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from random import Random
from typing import TYPE_CHECKING, Final

from attrs import define, evolve, field

from capability.decision import Decision
from capability.ids import WorknodeId
from capability.ops import NS_PLAIN
from crdt.codec import encode
from mesh.core.effects import Reply
from mesh.core.errors import Unknown
from mesh.core.inputs import DecideValue, Stands
from mesh.worknode.system.levels import latest_decision, latest_index, level_of, publish_writes
from simulations.watch import Violation, Watcher
from tests.simulations.linearizability import NEVER_US, Change, linearize

if TYPE_CHECKING:
    from simulations.host import Host
    from simulations.world import World

#: The contended field.
FIELD: Final = "live"
#: Its value before the first decision.
INITIAL_VALUE: Final = ""
#: The mean time between bursts of competing changes, in seconds, and the spread of their start
#: times, in µs.
PAUSE_S: Final = 1.0
SPREAD_US: Final = 20_000


@define(eq=False)
class ConsensusFieldLoad(Watcher):
    """One agent per host; all race to change the same consensus field of the items *nodes*."""

    world: World
    nodes: Sequence[WorknodeId]
    is_stopped: bool = False
    #: By item: the changes that received a reply or never will.
    history: dict[WorknodeId, list[Change]] = field(factory=lambda: defaultdict(list))
    #: How many changes succeeded, lost a race, were refused, or have an unknown outcome.
    succeeded: int = 0
    lost_race: int = 0
    refused: int = 0
    unknown: int = 0
    random: Random = field(init=False)
    _requests: dict[tuple[int, int], tuple[WorknodeId, Change]] = field(factory=dict)
    _count: int = 0

    def __attrs_post_init__(self) -> None:
        self.random = Random(self.world.random.getrandbits(64))

    def start(self) -> None:
        self.world.watch.add(self)
        self._schedule()

    def stop(self) -> None:
        """Stop making changes."""
        self.is_stopped = True

    def _schedule(self) -> None:
        pause_us = int(self.random.expovariate(1 / PAUSE_S) * 1_000_000)
        self.world.after(pause_us, self._start_burst)

    def _start_burst(self) -> None:
        if self.is_stopped:
            return
        self._schedule()
        node = self.random.choice(self.nodes)
        for host in self.world.hosts:
            if self.random.random() < 0.5:
                self.world.after(self.random.randrange(SPREAD_US), self._propose, host, node)

    def _propose(self, host: Host, node: WorknodeId) -> None:
        if not host.is_up or host.is_paused or host.is_committing:
            return
        store = host.running.replica.store
        level = level_of(store, node, FIELD)
        if level is None or level.voters is None:
            return
        self._count += 1
        wanted, group = f"{host.name} {self._count}", level.voters
        after = latest_index(store, node, level, NS_PLAIN, FIELD)
        change = Change(
            self.world.now_us, NEVER_US, self.decided_value(host, node), wanted, "unknown"
        )
        request = host.next_request()
        self._requests[host.number, request] = node, change
        value = encode(wanted)
        host.put(DecideValue(request, group.keys, group.lot, node, NS_PLAIN, FIELD, after, value))

    def decided_value(self, host: Host, node: WorknodeId) -> str:
        """Return the latest decided value of `FIELD` of the item *node* that *host* knows."""
        store = host.running.replica.store
        level = level_of(store, node, FIELD)
        found = None if level is None else latest_decision(store, node, level, NS_PLAIN, FIELD)
        return INITIAL_VALUE if found is None else str(found.value)

    def answered(self, host: Host, reply: Reply) -> None:
        """Record how a host's compare-and-set ended, and publish the value that Raft decided."""
        node, change = self._requests.pop((host.number, reply.request), (WorknodeId(b""), None))
        if change is None:
            return
        change = evolve(change, ended_us=self.world.now_us)
        if isinstance(reply.value, Stands):
            store = host.running.replica.store
            level = level_of(store, node, FIELD)
            assert level is not None, "the field has lost its consistency level"
            if writes := publish_writes(store, node, level, reply.value.decision):
                self.world.submit(host, *writes)
            decided = str(Decision.decode(reply.value.decision).value)
            if reply.value.by:
                self.lost_race += 1
                change = evolve(change, outcome="conflict", found=decided)
            else:
                self.succeeded += 1
                change = evolve(change, outcome="succeeded")
        elif isinstance(reply.error, Unknown):
            self.unknown += 1
            change = evolve(change, ended_us=NEVER_US)
        else:
            # The change was refused, so its value must never become visible.
            self.refused += 1
            return
        self.history[node].append(change)

    def died(self, host: Host, *, survived: bool) -> None:
        """Record the unanswered proposals of a crashed host as having an unknown outcome."""
        for key in [key for key in self._requests if key[0] == host.number]:
            node, change = self._requests.pop(key)
            self.history[node].append(change)

    def check(self) -> None:
        """
        Check that the history of changes to each Raft-replicated field is linearizable.

        Raises:
            Violation: No order of the changes explains the replies.
        """
        for node in self.nodes:
            pending = [change for other, change in self._requests.values() if other == node]
            if linearize([*self.history[node], *pending], INITIAL_VALUE) is None:
                message = f"no order of the writes to item {node.hex()} explains their replies"
                raise Violation("linearizability", "all", message)
