"""
Done tasks that have built on a result which a revocation has made invalid.

Such a task's own writes are valid, so it stays done, with the other's result in its steps. No
write says what a run has read. So a task counts if it was written while that result was the only
one of its child, subtask or prerequisite, unless it was reopened after the revocation. Its own
result is then in doubt in the same way. A write of a node that is sure to have known of the
revocation does not count.
"""

from __future__ import annotations

import math
from collections import deque
from collections.abc import Collection, Iterable, Iterator
from typing import NamedTuple

from capability.data_body import parse_op
from capability.entry import LANE_DATA
from capability.ids import NodeKey, WorknodeId
from capability.ops import OP_RESULT, Claim, Op, Result
from crdt.cells import dot_entry
from crdt.classes import define, field
from mesh.node.node import Node
from mesh.replica.repair.undone import copied_entries, voided_entries
from mesh.worknode.items.task_families import callers_of
from mesh.worknode.resumption.made_tasks import known_maker
from mesh.worknode.resumption.parts import address_of
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.state.task_state import is_ok, is_status_change


class Doubt(NamedTuple):
    """
    A result that cannot be trusted. Times are HLC timestamps.

    Attributes:
        origin: The task whose result was revoked: *task* itself, or one on which it has built.
        author: The member that has written the revoked result.
    """

    task: WorknodeId
    result_hlc: int
    origin: WorknodeId
    revoked_hlc: int
    author: NodeKey
    revoker: NodeKey


def built_on(node: Node, entries: Collection[int]) -> list[WorknodeId]:
    """Return the done tasks that would be in doubt if the log entries *entries* became invalid."""
    revoked_hlc = node.replica.entry_store.clock.last + 1
    seeds = [doubt for n in entries for doubt in _results_in(node, n, revoked_hlc, node.node_key)]
    return list(_Walk(node, frozenset(entries)).doubted(seeds))


def doubted_tasks(node: Node) -> dict[WorknodeId, list[Doubt]]:
    """Return the done tasks that are in doubt, with the reasons. Free without a revocation."""
    entry_store = node.replica.entry_store
    if entry_store.is_behind or not entry_store.ledger.has_cuts:
        return {}
    return node.services.get(_Known).current(node)


def _operations(node: Node, n: int) -> Iterator[Op]:
    entry_store = node.replica.entry_store
    data = entry_store.data_at(n) if entry_store.table.lanes[n] == LANE_DATA else None
    return filter(None, (parse_op(data, it) for it in range(len(data.ops))) if data else ())


def _results_in(node: Node, n: int, revoked_hlc: int, revoker: NodeKey) -> Iterator[Doubt]:
    store = node.replica.store
    table = node.replica.table
    for op in _operations(node, n):
        if isinstance(op.payload, Result) and op.payload.ok and store.exists(op.node):
            task = address_of(store, op.node)
            yield Doubt(task, table.hlcs[n], task, revoked_hlc, table.authors[n], revoker)


@define(eq=False)
class _Walk:
    """
    Follows doubts from task to task, as if the entries *lost* were invalid.

    Attributes:
        writes: For each task that was looked at, the numbers of its valid entries.
    """

    node: Node
    lost: frozenset[int] = frozenset()
    writes: dict[WorknodeId, list[int]] = field(factory=dict)

    def doubted(self, seeds: Iterable[Doubt]) -> dict[WorknodeId, list[Doubt]]:
        store = self.node.replica.store
        found: dict[WorknodeId, list[Doubt]] = {}
        seen = set(seeds)
        queue = deque(sorted(seen))
        while queue:
            used = queue.popleft()
            for user in self._users(used.task):
                for doubt in self._passed_on(used, user):
                    result = store.task_state(user).result
                    if result is not None and result.hlc == doubt.result_hlc:
                        found.setdefault(user, []).append(doubt)
                    if doubt not in seen:
                        seen.add(doubt)
                        queue.append(doubt)
        return found

    def _users(self, task: WorknodeId) -> list[WorknodeId]:
        store = self.node.replica.store
        makers = (*callers_of(store, task), known_maker(store, task), store.parent(task))
        items = dict.fromkeys(filter(None, (*makers, *self.node.tasks.links.needed_by(task))))
        return [it for it in items if (made := store.creation(it)) and made[1].kind in CLAIMABLE]

    def _results(self, task: WorknodeId) -> list[int]:
        steps = self.node.replica.store.worknodes[task].steps
        results = (it for it in steps if it.code == OP_RESULT and is_ok(it))
        return sorted(it.hlc for it in results if dot_entry(it.at) not in self.lost)

    def _passed_on(self, used: Doubt, user: WorknodeId) -> Iterator[Doubt]:
        """Yield a doubt for each result of *user* that may have built on the result *used*."""
        later = (hlc for hlc in self._results(used.task) if hlc > used.result_hlc)
        replaced_hlc = min(later, default=math.inf)
        table = self.node.replica.table
        informed = self._informed(used, user) if used.task == used.origin else {}
        stamped = ((table.authors[n], table.hlcs[n]) for n in self._writes(user))
        writes = [hlc for author, hlc in stamped if hlc < informed.get(author, math.inf)]
        steps = self.node.replica.store.worknodes[user].steps
        changes = sorted(it.hlc for it in steps if is_status_change(it) and it.value == "pending")
        previous = began = 0
        for result_hlc in self._results(user):
            if previous:
                began = next((it for it in changes if previous < it < result_hlc), began)
            previous = result_hlc
            since, until = max(began, used.result_hlc), min(replaced_hlc, result_hlc)
            if began < used.revoked_hlc and any(since < hlc <= until for hlc in writes):
                yield used._replace(task=user, result_hlc=result_hlc)

    def _informed(self, used: Doubt, user: WorknodeId) -> dict[NodeKey, int]:
        """
        Return since when some nodes have surely lacked the revoked result *used*.

        A node that repeats the number of an earlier claim of the same author has lost that too.
        """
        replica = self.node.replica
        table = replica.table
        lost = [
            op.payload.attempt
            for n in replica.entry_store.touching(user)
            if table.authors[n] == used.author and table.hlcs[n] < used.result_hlc
            for op in _operations(self.node, n)
            if op.node == user and isinstance(op.payload, Claim)
        ]
        since = {used.revoker: used.revoked_hlc}
        for (author, attempt), claim in replica.store.task_state(user).claims.items():
            if claim.hlc > used.revoked_hlc and attempt in lost:
                since[author] = min(claim.hlc, since.get(author, claim.hlc))
        return since

    def _writes(self, task: WorknodeId) -> list[int]:
        if task not in self.writes:
            entry_store = self.node.replica.entry_store
            table = entry_store.table
            valid = filter(table.should_apply, entry_store.touching(task))
            self.writes[task] = [n for n in valid if n not in self.lost]
        return self.writes[task]


@define(eq=False)
class _Known:
    """The doubts of one node. They are followed again when a task that was looked at changes."""

    _feed: ChangeFeed = field(factory=ChangeFeed)
    _state: object = None
    _seeds: list[Doubt] = field(factory=list)
    _writes: dict[WorknodeId, list[int]] = field(factory=dict)
    _doubted: dict[WorknodeId, list[Doubt]] = field(factory=dict)

    def current(self, node: Node) -> dict[WorknodeId, list[Doubt]]:
        entry_store = node.replica.entry_store
        refused = sum(entry_store.fold.refused.values())
        state = entry_store.ledger.authority_version, entry_store.reversals, refused
        if is_stale := self._feed.attach(entry_store.store) or state != self._state:
            self._state = state
            self._seeds = list(_revoked_results(node))
            self._writes = {}
        changed = self._feed.changed & self._writes.keys()
        self._feed.changed.clear()
        if is_stale or changed:
            unchanged = {task: it for task, it in self._writes.items() if task not in changed}
            walk = _Walk(node, writes=unchanged)
            self._doubted = walk.doubted(self._seeds)
            self._writes = walk.writes
        return self._doubted


def _revoked_results(node: Node) -> Iterator[Doubt]:
    entry_store = node.replica.entry_store
    for author in entry_store.ledger.links.audiences():
        voided = voided_entries(entry_store, author)
        copied = copied_entries(entry_store, author, voided)
        for n, cut in voided:
            if n not in copied:
                yield from _results_in(node, n, cut.header.hlc, cut.header.author)
