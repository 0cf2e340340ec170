"""
Writes the copies of profiles that restricted members read (`mesh.worknode.system.profile_copies`).

Each node copies its own profile, at once, since the other side of a split relies on the shares that
it knows. One full reader makes the first copy of all, and then stands in for the members that
are away, or may not write there.

A field is copied only if `_FIELDS` has a rule for it. A worker is copied only if it may take tasks
of the subtree, and without anything that it says of other tasks. The same rules make the parts of
a divided profile (`node_profile.is_divided`).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final

from capability.ids import NodeKey, WorknodeId
from capability.member_scopes import RECORDING
from capability.ops import NS_PLAIN, NS_SELF, OP_REGISTER, Op, Register
from capability.permissions import CREATE, WRITE
from crdt.classes import define, field, frozen
from mesh.core.errors import MeshError
from mesh.core.writes import SetRegister, Write
from mesh.features.access.rights import has_permission
from mesh.features.agents.authority import permission_filter
from mesh.features.agents.record_scopes import record_writes
from mesh.features.agents.registry import profile_field
from mesh.features.budgets.budget_shares import is_near
from mesh.features.landing import presence
from mesh.features.runs import paused_workers, published_workers, takers
from mesh.features.runs.groups import swarm_in
from mesh.features.runs.published_workers import ListedWorker
from mesh.features.tasks.claiming.eligibility import REPOSITORY
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.operations.timeslice import TimeSlices, refresh_backlog
from mesh.operations.token_scope import is_within
from mesh.replica.rights import may_read, reads_all, would_be_valid
from mesh.replica.transient import permanent_members
from mesh.storage.worker_status import WorkerStatus
from mesh.worknode.items.resolve import resolve
from mesh.worknode.lifecycle.gates import lineage
from mesh.worknode.syntax.text import Json, from_json, id_bytes, id_text, to_json
from mesh.worknode.system import node_profile
from mesh.worknode.system.folders import folder_named, folder_writes, is_created_in
from mesh.worknode.system.node_profile import (
    LOOPS,
    MOVED,
    NO_SESSION,
    PARTS,
    PAUSED,
    is_divided,
    own_scope,
    record_id,
)
from mesh.worknode.system.profile_copies import BLOCKED, COMPLETE, FOLDER, copy_name, joined

#: A copy also depends on the tree, so it is made again this often although the profile is the same.
_STALE_MS: Final = 60_000
#: The most items in one list of `BLOCKED`. With more, the list names the subtree itself.
_BLOCKED_MAX: Final = 256


@frozen
class _Copy:
    """Reduces the fields of one member's profile to what concerns *subtree*."""

    node: Node
    member: NodeKey
    subtree: WorknodeId

    def whole(self, name: str) -> Json:
        return profile_field(self.node.replica, self.member, name)

    def _rows(self, name: str) -> list[Json]:
        rows = self.whole(name)
        return rows if isinstance(rows, list) else []

    def _has(self, item: WorknodeId | None) -> bool:
        return item is not None and is_within(self.node.replica.store, item, self.subtree)

    def is_served_from(self, under: WorknodeId | None) -> bool:
        """Whether a worker of the member that serves *under* may take tasks of the subtree."""
        replica = self.node.replica
        if under is None or not (self._has(under) or under in lineage(replica.store, self.subtree)):
            return False
        wall_ms = self.node.now().wall_ms
        readable = replica.entry_store.readers.of(self.member, wall_ms)
        reads_part = any(map(self._has, readable))
        return reads_part or may_read(replica, self.member, self.subtree, wall_ms)

    def _repository(self) -> object:
        store = self.node.replica.store
        links = (store.value(it, NS_PLAIN, REPOSITORY) for it in lineage(store, self.subtree))
        return next(filter(None, links), None)

    def shares(self, _: str) -> dict[str, Json] | None:
        workers = node_profile.published_workers(self.node.replica.store, self.member).items()
        return {name: id_text(it) for name, it in workers if self.is_served_from(it)} or None

    def posts(self, _: str) -> Json:
        posts = node_profile.published_posts(self.node.replica.store, self.member)
        return [post.row() for post in posts if self.is_served_from(post.subtree)] or None

    def followers(self, name: str) -> Json:
        workers = self.shares(node_profile.WORKERS) or {}
        return [it for it in self._rows(name) if isinstance(it, str) and it in workers] or None

    def filters(self, name: str) -> Json:
        """An empty list says that no worker serves the subtree, and None that nothing is known."""
        if self.whole(name) is None:
            return None
        replica = self.node.replica
        linked = self._repository()
        kept: list[Json] = []
        for row in self._rows(name):
            if not isinstance(row, dict):
                kept.append(None)
                continue
            with suppress(MeshError):
                under = resolve(replica, str(row.get("under") or "/"))
                is_foreign = linked and row.get("repository") not in (None, linked)
                if self.is_served_from(under) and (self._has(under) or not is_foreign):
                    kept.append({**row, "under": id_text(under)})
        return kept

    def workers(self, _: str) -> Json:
        rows: list[Json] = []
        for worker in published_workers.published_by(self.node, self.member):
            if self.is_served_from(worker.subtree):
                status = worker.status
                steps = tuple(it for it in status.steps if self._has(id_bytes(it.task)))
                groups = [it for it in status.paused_groups if self.is_served_from(swarm_in(it))]
                status = status._replace(steps=steps, paused_groups=tuple(groups))
                rows.append(published_workers.row_of(worker._replace(status=status)))
        return rows or None

    def pauses(self, _: str) -> Json:
        workers = published_workers.published_by(self.node, self.member)
        return self.pauses_of(it for it in workers if self.is_served_from(it.subtree))

    def pauses_of(self, workers: Iterable[ListedWorker]) -> Json:
        """A reason may quote the error of any task, so it is left out."""
        reasons = self.whole(PAUSED)
        names = {it: it for it in reasons} if isinstance(reasons, dict) else {}
        paused = (paused_workers.reason_of((it.process, it.number), names) for it in workers)
        return dict.fromkeys(filter(None, paused), "its machine says why") or None

    def landers(self, name: str) -> Json:
        linked = self._repository()
        kept: list[Json] = []
        for row in self._rows(name):
            match row:
                case [repository, _, _, str(text), *_] if self.is_served_from(id_bytes(text)):
                    if repository == linked or self._has(id_bytes(text)):
                        kept.append(row)
        return kept or None


_FIELDS: Final[dict[str, Callable[[_Copy, str], Json]]] = {
    node_profile.NAME: _Copy.whole,
    node_profile.LEFT: _Copy.whole,
    node_profile.WORKERS: _Copy.shares,
    node_profile.POSTS: _Copy.posts,
    node_profile.FOLLOWERS: _Copy.followers,
    takers.FIELD: _Copy.filters,
    takers.REVIEWERS: _Copy.filters,
    published_workers.FIELD: _Copy.workers,
    paused_workers.PAUSED: _Copy.pauses,
    presence.FIELD: _Copy.landers,
}


@define(eq=False)
class _Sources:
    """For each subtree and member: the profile and its copy when this node last compared them."""

    seen: dict[tuple[WorknodeId, NodeKey], object] = field(factory=dict)


async def update_copies(node: Node) -> None:
    """Bring this node's part of the copies up to date. Cost: O(subtrees × members)."""
    await refresh_backlog(node, TimeSlices(node, is_background=True))
    await node.settled()
    if node.replica.entry_store.is_behind:
        return
    await update_parts(node)
    slices = TimeSlices(node)
    for subtree in [
        it for it in _restricted_subtrees(node) if _copies_own(node, node.node_key, it)
    ]:
        is_stand_in = _stand_in(node, subtree) == node.node_key
        store = node.replica.store
        is_new = not store.value(folder_named(store, FOLDER, subtree), NS_PLAIN, COMPLETE)
        for member in permanent_members(node.replica.entry_store):
            is_for_other = is_stand_in and (is_new or not _copies_own(node, member, subtree))
            if member == node.node_key or is_for_other:
                await _update_copy(node, member, subtree)
        if is_stand_in:
            await _write(node, subtree, {BLOCKED: _blocked(node, subtree), COMPLETE: True})
        await slices.next()


async def update_parts(node: Node) -> None:
    """If this node's profile is divided, write into each of its subtrees what concerns that one."""
    store = node.replica.store
    if not store.undivided or not is_divided(store, node.node_key):
        return
    own = own_scope(store, node.node_key)
    may_record = permission_filter(Context(node, is_running=True), RECORDING)
    scopes = filter(store.is_in_tree, store.scopes.by_holder.get(node.node_key, ()))
    others = [it for it in scopes if it != own and may_record(it)]
    for scope in (own, *others) if may_record(own) else ():
        copy = _Copy(node, node.node_key, scope)
        values = {it: _FIELDS[it](copy, it) if it in _FIELDS else None for it in store.undivided}
        record = record_id(store, scope, node.node_key, NO_SESSION)
        if scope == own:
            values |= _of_stranded_workers(node, (own, *others), values)
            # Without a mark, a part could be taken for the profile.
            moved = store.value(record, NS_SELF, MOVED) or node.now().wall_ms
            values |= {PARTS: [*map(id_text, others)], MOVED: to_json(moved)}
        if writes := _changes(node, record, NS_SELF, values):
            await node.submit([*record_writes(node, scope), *writes])
            await node.settled()


def _of_stranded_workers(
    node: Node, subtrees: Sequence[WorknodeId], values: dict[str, Json]
) -> dict[str, Json]:
    """Add to *values* the workers that serve none of *subtrees*, with their bare ids alone."""
    copies = [_Copy(node, node.node_key, it) for it in subtrees]
    stranded = [
        worker._replace(status=WorkerStatus(jobs=worker.status.jobs))
        for worker in published_workers.published_by(node, node.node_key)
        if not any(copy.is_served_from(worker.subtree) for copy in copies)
    ]
    more = {
        LOOPS: [*map(published_workers.row_of, stranded)],
        PAUSED: copies[0].pauses_of(stranded),
    }
    return {name: joined(values[name], it) for name, it in more.items() if it and name in values}


def _restricted_subtrees(node: Node) -> list[WorknodeId]:
    """Return the subtrees of the restricted grants that are in force."""
    ledger = node.replica.entry_store.ledger
    store = node.replica.store
    wall_ms = node.now().wall_ms
    grants = (it for holder in store.scopes.restricted for it in ledger.grants_to(holder))
    in_force = (it for leaf, it in grants if wall_ms < it.exp_ms and not ledger.cuts_of(leaf))
    subtrees = {scope for it in in_force if it.is_restricted for scope in it.scopes}
    return sorted(it for it in subtrees if it != store.root and store.is_in_tree(it))


def _copies_own(node: Node, member: NodeKey, subtree: WorknodeId) -> bool:
    if member != node.node_key and not is_near(node, member):
        return False
    at_ms = node.now().wall_ms
    # A runner has these permissions too, but only for what its runs write.
    write = Op(OP_REGISTER, 0, subtree, (), Register(NS_PLAIN, BLOCKED, None))
    return would_be_valid(node.replica, member, write) and all(
        has_permission(node.replica, member, subtree, it, at_ms=at_ms) for it in (CREATE, WRITE)
    )


def _stand_in(node: Node, subtree: WorknodeId) -> NodeKey | None:
    members = permanent_members(node.replica.entry_store)
    readers = (it for it in members if reads_all(node.replica, it, node.now().wall_ms))
    return next((it for it in readers if _copies_own(node, it, subtree)), None)


async def _update_copy(node: Node, member: NodeKey, subtree: WorknodeId) -> None:
    store = node.replica.store
    if is_created_in(store, own_scope(store, member), subtree):
        return  # The subtree's readers have the profile itself.
    folder = folder_named(store, FOLDER, subtree)
    scopes = store.scopes.by_holder.get(member, (store.root,))
    records = [record_id(store, scope, member, NO_SESSION) for scope in scopes]
    cells = [store.register(record, NS_SELF, name) for record in records for name in _FIELDS]
    cells += (store.register(folder, NS_PLAIN, copy_name(member, name)) for name in _FIELDS)
    source = [cell and cell.hlc for cell in cells], node.now().mono_ms // _STALE_MS
    seen = node.services.get(_Sources).seen
    if seen.get((subtree, member)) != source:
        copy = _Copy(node, member, subtree)
        values = {copy_name(member, name): rule(copy, name) for name, rule in _FIELDS.items()}
        await _write(node, subtree, values)
        seen[subtree, member] = source


def _blocked(node: Node, subtree: WorknodeId) -> Json:
    store = node.replica.store

    def concerned() -> Iterator[WorknodeId]:
        for item, blockers in node.tasks.links.blockers().items():
            if is_within(store, item, subtree) or is_within(store, subtree, item):
                outside = (it for it in blockers if not is_within(store, it, subtree))
                if any(map(node.tasks.is_open_row, outside)):
                    yield item

    items = sorted(concerned())
    return [id_text(it) for it in (items if len(items) <= _BLOCKED_MAX else [subtree])] or None


def _changes(node: Node, item: WorknodeId, ns: int, values: dict[str, Json]) -> list[Write]:
    return [
        SetRegister(item, ns, name, stored)
        for name, value in values.items()
        if (stored := from_json(value)) != node.replica.store.value(item, ns, name)
    ]


async def _write(node: Node, subtree: WorknodeId, values: dict[str, Json]) -> None:
    store = node.replica.store
    if writes := _changes(node, folder_named(store, FOLDER, subtree), NS_PLAIN, values):
        await node.submit([*folder_writes(store, FOLDER, subtree), *writes])
        await node.settled()
