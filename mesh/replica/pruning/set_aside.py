"""
Stubs for the entries that a repair or a key change has set aside, and will write again.

Such an entry may name a pruned item that only another set-aside entry created, so that neither the
old state nor the new one has it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from attrs import evolve

from capability import ops
from capability.data_body import build_data, encode_data
from capability.ids import WorknodeId
from capability.ops import Op
from mesh.replica.repair.rekeyed_rows import parsed_operations
from mesh.replica.repair.settled import Settled
from mesh.replica.replica import Replica
from mesh.replica.state.entry_store import EntryStore
from mesh.replica.write.stubs import LateWrites
from mesh.worknode.items.erasure import erased
from mesh.worknode.state.record import CLAIMABLE, STUB


def set_aside_stubs(
    replica: Replica, new: EntryStore, late: LateWrites, secrets: Sequence[str]
) -> list[bytes]:
    """Add the set-aside entries to *late*, and return the stubs that the old state cannot give."""
    reissue = replica.reissue
    recovery = replica.recovery
    old = replica.store
    if not recovery.set_aside and not reissue.entries:
        return []
    settled = Settled.of(new, recovery.set_aside).pruned | reissue.settled_in(new).pruned
    settled.update(entry.id for entry in reissue.entries[: reissue.done])
    earlier: dict[WorknodeId, list[Op]] = defaultdict(list)
    visited = set[WorknodeId]()
    for entry in (*recovery.set_aside, *reissue.entries):
        if (data := new.data_of(entry)) is None:
            continue
        operations = [op for _, op in parsed_operations(data)]
        if entry.id in settled or entry.id in new.table.number:
            for op in operations:
                earlier[op.node].append(evolve(op, age=entry.header.hlc - op.age, cites=()))
        else:
            late.add(data, new.store)
            visited.update(op.node for op in operations if op.code == ops.OP_CREATE)
    restated: list[Op] = []
    for named in sorted(late.named):
        node = named
        path = list[Op]()
        while not (node in visited or node in new.store.origins or old.exists(node)):
            visited.add(node)
            creates = [op.payload for op in earlier[node] if isinstance(op.payload, ops.Create)]
            if node in old.origins:
                creates.append(ops.Create(*old.origins[node], STUB, 0, ops.MODE_AP, b""))
            if not creates:
                break
            path[:0] = _restated(node, creates[0], earlier[node], late, secrets)
            node = creates[0].parent
        late.named.add(node)
        restated += path
    return [encode_data(build_data([op])) for op in restated]


def _restated(
    node: WorknodeId,
    create: ops.Create,
    earlier: Sequence[Op],
    late: LateWrites,
    secrets: Sequence[str],
) -> Iterator[Op]:
    kind = STUB if create.kind in CLAIMABLE else create.kind
    yield Op(ops.OP_CREATE, 0, node, (), evolve(create, kind=kind, mode=ops.MODE_AP))
    if kind != STUB or node in late.reopened:
        for op in earlier:
            if isinstance(write := op.payload, ops.Register) and write.ns == ops.NS_PLAIN:
                yield evolve(op, payload=evolve(write, value=erased(write.value, secrets)))
