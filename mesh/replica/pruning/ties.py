"""Ties: the items that another item keeps from being pruned, besides its parents and subtree."""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Hashable, Iterator
from collections.abc import Set as AbstractSet
from typing import Final

from capability.ids import CLASS_SHARED, WorknodeId
from capability.limits import KEY_BYTES_MAX
from capability.ops import NS_PLAIN
from crdt.cells import SET, RegisterCell
from crdt.classes import define, field
from mesh.replica.replica import Replica
from mesh.worknode.backlog.task import is_ordered
from mesh.worknode.items.view import kind_of
from mesh.worknode.lookup.reading import FieldReader, read_fields
from mesh.worknode.resumption.part_mailboxes import Mailboxes
from mesh.worknode.resumption.parts import has_ever_restarted, has_successor, part_of
from mesh.worknode.resumption.task_messages import RECIPIENTS
from mesh.worknode.state.record import CLAIMABLE, CLOSED, STUB
from mesh.worknode.state.store import STATUS
from mesh.worknode.swarms.batches import batch_of
from mesh.worknode.swarms.inputs import INPUT
from mesh.worknode.syntax.text import id_bytes, node_of
from mesh.worknode.system.node_profile import NO_SESSION, agent_id

#: The key and the title of a task of `map` in 0.6.0, which did not record its batch.
_MAP_KEY: Final = re.compile(rb"map:(.+):\d+", re.DOTALL)
_MAP_TITLE: Final = re.compile(r"(.{1,30}?) \d+: ")
#: With a longer name, the keys of later inputs may be hashed.
_MAP_NAME_BYTES_MAX: Final = KEY_BYTES_MAX - len("map::") - 10
_HASHED_KEY_BYTES: Final = 32
_TITLE_CHARACTERS: Final = 30


@define
class Ties:
    """Finds what a staying item needs. `add` each candidate first, since some ties are theirs."""

    replica: Replica
    #: Archived items that a person has named, and that their former parents therefore do not keep.
    named: AbstractSet[WorknodeId] = frozenset()
    #: Since when a member may have been working apart; None if all are in touch.
    apart_hlc: int | None = None
    #: The candidates that stay with an item, or with any task of a batch.
    _tied: defaultdict[Hashable, list[WorknodeId]] = field(factory=lambda: defaultdict(list))

    def add(self, candidate: WorknodeId, kind: str) -> None:
        store = self.replica.store
        fields = read_fields(self.replica, candidate)
        owners: list[Hashable] = [*_linked(fields, "blocks", "also_child_of")]
        if kind in CLAIMABLE:
            owners.append(self.batch(candidate, fields))
            # The subtasks of a rejected breakdown are archived, but its goal's history names them.
            creator = store.origins[candidate].parent
            is_subtask = kind_of(store, creator) in CLAIMABLE and not part_of(store, candidate)
            if candidate not in self.named and is_subtask:
                owners.append(creator)
        elif kind == "alert":
            owners += [it for it in _linked(fields, "related") if kind_of(store, it) in CLAIMABLE]
        elif kind == "message":
            addresses = (id_bytes(str(it)) for it in fields.members(NS_PLAIN, RECIPIENTS, SET))
            owners += [it for it in addresses if it and kind_of(store, it) != "agent"]
        for owner in filter(None, owners):
            self._tied[owner].append(candidate)

    def needed_by(self, item: WorknodeId) -> Iterator[WorknodeId]:
        """Yield what *item* needs, possibly leaving out what was yielded before."""
        store = self.replica.store
        fields = read_fields(self.replica, item)
        kind = kind_of(store, item)
        yield from self._tied.pop(item, ())
        yield from self._awaited_by(item, fields)
        yield from _linked(fields, "also_child_of")
        # That includes what its runs have created under a key; see
        # `mesh.worknode.resumption.made_tasks`.
        for cell in fields.cells.values():
            if isinstance(cell, RegisterCell) and (named := node_of(cell.value)):
                yield named
        if kind in {"alert", STUB}:
            yield from store.tree.family(item)
        if kind in {"alert", *CLAIMABLE}:
            # What an alert is about, and the link between a task and its revert.
            yield from _linked(fields, "related")
        if kind in CLAIMABLE:
            yield from self._tied.pop(self.batch(item, fields), ())
            if has_ever_restarted(store, item):
                yield from Mailboxes.of(self.replica, item).needed_parts(self.apart_hlc)
            if fields.register(*STATUS) not in CLOSED:
                yield from _linked(fields, "discovered_from")
            for (author, _), claim in store.task_state(item).claims.items():
                for session in {claim.session or NO_SESSION, NO_SESSION}:
                    yield agent_id(store, author, session)

    def _awaited_by(self, item: WorknodeId, fields: FieldReader) -> Iterator[WorknodeId]:
        # A part waits for the subtasks of the part before it, which keep that part. Once it has
        # restarted, it never runs again, and must not keep the whole chain.
        if not has_successor(self.replica.store, item):
            yield from _linked(fields, "depends_on")

    def batch(self, task: WorknodeId, fields: FieldReader) -> Hashable:
        """Return what identifies the task's map or ordered list; None if it is in neither."""
        store = self.replica.store
        parent = store.parent(task)
        origin = store.origins[task]
        if parent is not None and is_ordered(store, parent):
            return (parent,)
        if (batch := batch_of(self.replica, task)) is not None:
            # A map that 0.6.0 has begun may have been resumed, so both must give the same name.
            is_long = len(name := batch.key.encode()) > _MAP_NAME_BYTES_MAX
            return origin.parent, _as_titled(batch.key[:_TITLE_CHARACTERS]) if is_long else name
        if origin.key_class != CLASS_SHARED:
            return None
        keyed = _MAP_KEY.fullmatch(origin.key)
        if keyed and len(keyed[1]) <= _MAP_NAME_BYTES_MAX:
            return origin.parent, keyed[1]
        has_long_name = keyed or len(origin.key) == _HASHED_KEY_BYTES
        titled = has_long_name and _MAP_TITLE.match(str(fields.stored(NS_PLAIN, "title")))
        if titled and fields.stored(NS_PLAIN, INPUT) is not None:
            return origin.parent, _as_titled(titled[1])
        return None


def _as_titled(name: str) -> str:
    return "".join(filter(str.isprintable, name)).replace(" ", "")


def _linked(fields: FieldReader, *names: str) -> Iterator[WorknodeId]:
    for name in names:
        yield from filter(None, map(node_of, fields.members(NS_PLAIN, name, SET)))
