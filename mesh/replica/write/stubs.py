"""
Stubs: pruned items, created again because a late write names them.

An operation needs the origins of its item and of all ancestors. A member that prunes still has them
in its old database, so it restates those that late writes need. A task comes back as a `STUB`,
which cannot be claimed, and has its text only if a late write set its status. Any other item comes
back with its kind and registers, except an erased tenant: it is an archived `STUB` without a name.

The operations are stored with the new database, and signed once the node may write.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

from attrs import evolve

from capability import ops
from capability.data_body import Data, build_data, decode_data, encode_data, parse_op
from capability.entry import LANE_DATA
from capability.form import array, binary
from capability.ids import CLASS_SHARED, TRASH, WorknodeId
from capability.ops import Op
from capability.values import TAG_NODE
from capability.verdict import Verdict
from crdt.cells import RegisterCell, dot_entry
from crdt.classes import define, field
from crdt.codec import Value, decode, encode
from mesh.core.effects import Effect, Persist
from mesh.core.errors import Denied, Precondition
from mesh.core.inputs import Now
from mesh.core.records import PutMeta
from mesh.replica.state.dots import is_status_echo
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.state.fold import STILL_ARCHIVED
from mesh.replica.state.required import origins_in
from mesh.replica.write.stub_runs import pruned_claim, run_records
from mesh.replica.write.writer import Writer
from mesh.worknode.items.erasure import erased
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.resumption.pruned import is_stub
from mesh.worknode.state.record import CLAIMABLE, CONTAINERS, STUB
from mesh.worknode.state.store import STATUS, Origin, Store
from mesh.worknode.swarms.tenants import tenant_of

#: The unsigned operations, each as a body. The `age` of a register write is its timestamp.
META_STUBS: Final = "stubs"


@define
class LateWrites:
    """The items that operations name, but whose origins a pruned replica did not have."""

    named: set[WorknodeId] = field(factory=set)
    #: Those whose status was set, as by a reopening, or that were moved, as out of the archive.
    reopened: set[WorknodeId] = field(factory=set)

    def add(self, data: Data, store: Store) -> None:
        for op in filter(None, (parse_op(data, index) for index in range(len(data.ops)))):
            write = op.payload
            nodes = [op.node, *_items_in(getattr(write, "value", None))]
            if isinstance(write, ops.Create | ops.Move):
                nodes.append(write.parent)
            self.named.update(node for node in nodes if not store.exists(node))
            is_status = isinstance(write, ops.Register) and (write.ns, write.name) == STATUS
            is_restored = isinstance(write, ops.Move) and write.parent != TRASH
            is_reopened = is_restored or (is_status and not is_status_echo(op))
            if is_reopened and op.node not in store.origins:
                self.reopened.add(op.node)

    def stubs(self, before: EntryStore, after: EntryStore, secrets: Sequence[str]) -> list[bytes]:
        """Return the operations that restate what *after* lacks of these items, as bodies."""
        old = before.store
        new = after.store
        origins = dict[WorknodeId, Origin]()
        todo = sorted(self.named)
        needed = []
        for node in todo:
            # This node's writes must not depend on another member's stub, which may be revoked.
            is_there = new.exists(node) and not _has_written_on_stub(after, node)
            if node in origins or is_there or not (creates := _creates(before, node)):
                continue
            origins[node] = next(iter(creates.values()))
            todo += filter(None, (origins[node].parent, old.parent(node)))
            # Otherwise the item is itself late, and waits only for an ancestor.
            if _has_lost_create(after, node, creates):
                needed.append(node)
        restated: list[Op] = []
        for node in sorted(needed, key=lambda node: _depth(origins, node)):
            is_known = old.exists(node) and not new.exists(node)
            if is_known and _is_erased_tenant(old, new, node):
                restated.append(_empty_stub(node, origins[node]))
                restated.append(Op(ops.OP_MOVE, 0, node, (), STILL_ARCHIVED))
            elif is_known:
                restated += _restated(old, node, secrets, is_reopened=node in self.reopened)
                restated += run_records(before, after, node)
            else:
                # A create that is repeated, parked, revoked or forked brings no content.
                restated.append(_empty_stub(node, origins[node]))
        restated.sort(key=lambda op: op.code != ops.OP_CREATE)
        return [encode_data(build_data([op])) for op in restated]


def held_claims(before: EntryStore, after: EntryStore, tasks: Iterable[WorknodeId]) -> list[bytes]:
    """Return the bodies that restate this node's pruned claims on *tasks*, so its runs go on."""
    new = after.store
    author = after.author
    bodies = []
    for task in sorted(tasks):
        if new.exists(task) and not is_stub(new, task):
            continue
        claim = pruned_claim(before, after, task)
        if claim is not None and (author, claim.attempt) not in new.task_state(task).claims:
            assert isinstance(claim.value, int)
            op = Op(ops.OP_CLAIM, 0, task, (), ops.Claim(claim.attempt, claim.value))
            bodies.append(encode_data(build_data([op], session=claim.session)))
    return bodies


def _items_in(value: Value) -> Iterable[WorknodeId]:
    match value:
        case (tag, bytes(node)) if tag == TAG_NODE:
            return (WorknodeId(node),)
        case tuple():
            return [node for item in value for node in _items_in(item)]
    return ()


def _creates(entry_store: EntryStore, node: WorknodeId) -> dict[bytes, Origin]:
    """Return an item's origin by the id of each stored entry that states it, valid or not."""
    store = entry_store.store
    ids = entry_store.table.ids
    if entry_store.is_behind:
        dots = store.worknodes[node].creates if store.exists(node) else ()
        return {ids[dot_entry(at)]: store.origins[node] for at in dots}
    return {
        ids[n]: Origin(create.parent, create.key_class, create.key)
        for n in entry_store.touching(node)
        for created, create in origins_in(entry_store.data_at(n))
        if created == node
    }


def _has_lost_create(after: EntryStore, node: WorknodeId, known: Iterable[bytes]) -> bool:
    """Whether the pruning has removed one of the creates *known*, or the only valid one."""
    left = _creates(after, node)
    if any(entry not in left for entry in known):
        return True
    # This node may know only another member's create of the key, which a fork has invalidated.
    verdicts = (after.table.verdicts[after.table.number[entry]] for entry in left)
    return node in after.store.pruned_keys and Verdict.COUNTS not in verdicts


def _has_written_on_stub(entry_store: EntryStore, node: WorknodeId) -> bool:
    return is_stub(entry_store.store, node) and _has_written_on(entry_store, node)


def _has_written_on(entry_store: EntryStore, node: WorknodeId) -> bool:
    authors = entry_store.table.authors
    return any(authors[n] == entry_store.author for n in entry_store.touching(node))


def _is_erased_tenant(old: Store, new: Store, node: WorknodeId) -> bool:
    # Do not require the tenant to be archived. A member that was away has never seen the archiving,
    # and the pruning has removed that write too.
    is_spent = old.origins[node].key_class != CLASS_SHARED or node in new.pruned_keys
    return is_spent and tenant_of(old, node) == node


def _empty_stub(node: WorknodeId, origin: Origin) -> Op:
    return Op(ops.OP_CREATE, 0, node, (), ops.Create(*origin, STUB, 1, ops.MODE_AP, b""))


def _depth(origins: Mapping[WorknodeId, Origin], node: WorknodeId) -> int:
    depth = 0
    while (origin := origins.get(node)) is not None:
        depth = depth + 1
        node = origin.parent
    return depth


def _restated(
    old: Store, node: WorknodeId, secrets: Sequence[str], *, is_reopened: bool
) -> Iterator[Op]:
    origin = old.origins[node]
    creation = old.creation(node)
    parent = old.parent(node)
    assert creation is not None
    made = creation[1]
    kind = STUB if made.kind in CLAIMABLE else made.kind
    create = ops.Create(*origin, kind, made.schema, ops.MODE_AP, made.position)
    yield Op(ops.OP_CREATE, 0, node, (), create)
    if kind in CONTAINERS and origin.key_class == CLASS_SHARED and is_archived(old, node):
        # Its key may have created it again since the pruning, and a move would archive new work.
        parent = origin.parent
    if parent == TRASH:
        yield Op(ops.OP_MOVE, 0, node, (), STILL_ARCHIVED)
    elif parent is not None and parent != origin.parent:
        yield Op(ops.OP_MOVE, 0, node, (), ops.Move(parent, old.position(node)))
    for (ns, name, _), cell in sorted(old.worknodes[node].cells.items()):
        is_wanted = kind != STUB or (is_reopened and ns == ops.NS_PLAIN)
        if is_wanted and isinstance(cell, RegisterCell):
            write = ops.Register(ns, name, erased(cell.value, secrets))
            yield Op(ops.OP_REGISTER, cell.hlc, node, (), write)


def asked_stubs(entry_store: EntryStore) -> list[bytes]:
    """On the keeper, return once the creates of stubs whose authors lacked the permission."""
    asked, entry_store.fold.refused_stubs = entry_store.fold.refused_stubs, []
    if not entry_store.ledger.is_keeper(entry_store.author):
        return []
    missing = (op for op in asked if not entry_store.store.exists(op.node))
    return [encode_data(build_data([evolve(op, age=0, cites=())])) for op in missing]


def lost_stubs(entry_store: EntryStore) -> list[bytes]:
    """Return once the creates of stubs that this node has written on, and that no longer exist."""
    lost, entry_store.fold.lost_stubs = entry_store.fold.lost_stubs, []
    bodies = []
    for node in lost:
        origin = next(iter(_creates(entry_store, node).values()), None)
        if origin is not None and _has_written_on(entry_store, node):
            bodies.append(encode_data(build_data([_empty_stub(node, origin)])))
    return bodies


def stubs_record(bodies: Sequence[bytes]) -> PutMeta:
    return PutMeta(META_STUBS, encode(bodies) if bodies else b"")


def read_stubs(data: bytes | None) -> list[bytes]:
    """Decode the value of `META_STUBS`. Raises CodecError or FormError if it is damaged."""
    if not data:
        return []
    listed = array(decode(data, size_max=len(data)), "stubs", most=len(data))
    bodies = [binary(body, "stub", most=len(data)) for body in listed]
    return [body for body in bodies if decode_data(body).ops]


def write_stubs(writer: Writer, bodies: Sequence[bytes], now: Now) -> list[Effect] | None:
    """Apply the operations in *bodies*; the caller seals them. None if the node may not write."""
    try:
        writer.may_write(LANE_DATA)
    except Precondition:
        return None
    grants = writer.session_grants
    effects = list[Effect]()
    if not (candidates := grants.candidates(b"", now)):
        return None
    for body in bodies:
        data = decode_data(body)
        if (op := parse_op(data, 0)) is None:
            continue
        origins = writer.entry_store.store.authorization_origins()
        try:
            authority = grants.covering([op], data.session, now, origins=origins)
        except Denied:
            if not isinstance(op.payload, ops.Create):
                continue
            # Even an invalid create states its origin, and the keeper repeats that of a stub.
            op = evolve(op, payload=evolve(op.payload, kind=STUB))
            authority = candidates[0]
        effects += writer.open(authority, data.session, 1, len(body), now)
        group = writer.group
        assert group is not None
        group.size += len(body)
        age = max(0, group.facts.hlc - op.age) if op.code == ops.OP_REGISTER else 0
        writer.put(group, evolve(op, age=age))
    return [*effects, Persist((stubs_record(()),))]
