"""
Who may take the lander's role, and which writes to its registers count.

The lander of `--via mesh` publishes commits that nobody reviews. Where a gate or plan applies, its
role therefore needs APPROVE, or an appointment by a member who has it. The registers are plain, and
any member can write them, so each reader skips the writes that had no such right.

Early releases took the role freely, and their holders keep it: reading restricts only the writes
that are later than a `GUARDED` mark, which is put beside every gate and plan.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from capability.bodies import MEMBER
from capability.data_body import parse_op
from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_APPROVAL, NS_PLAIN, NS_PLAN, Register
from capability.permissions import APPROVE, PLAN
from crdt.cells import dot_entry
from crdt.classes import define, field, frozen
from crdt.hlc import milliseconds
from mesh.core.errors import Denied
from mesh.core.writes import SetRegister, Write
from mesh.features.agents.authority import permission_filter
from mesh.features.policy.gates import GUARDED, guard_writes
from mesh.features.policy.plans import plan_at
from mesh.features.tasks.claiming.eligibility import REPOSITORY
from mesh.operations.context import Context
from mesh.replica.replica import Replica
from mesh.worknode.lifecycle.gates import gates_at, lineage
from mesh.worknode.lookup.reading import read_fields
from mesh.worknode.syntax.text import Json, to_json

#: The hexadecimal digits of a node's key in a term.
TERM_KEY_DIGITS: Final = 16


class _Write(NamedTuple):
    """A write to a register of the role. Writes sort by their entry's time, which is signed."""

    hlc: int
    author: NodeKey
    entry_id: bytes
    op_index: int
    value: Mapping[str, Json]


@define
class _Takes:
    """Every write to the register of a role, by its name. Each entry is read once."""

    read: set[bytes] = field(factory=set)
    writes: defaultdict[str, list[_Write]] = field(factory=lambda: defaultdict(list))

    def of(self, replica: Replica, folder: WorknodeId, name: str) -> list[_Write]:
        table = replica.table
        for n in replica.entry_store.touching(folder):
            if table.ids[n] not in self.read and table.should_apply(n):
                self.read.add(table.ids[n])
                for register, write in _writes_in(replica, n, folder):
                    if "epoch" in write.value:
                        self.writes[register].append(write)
        kept = (w for w in self.writes[name] if w.entry_id in table.number)
        valid = (w for w in kept if table.should_apply(table.number[w.entry_id]))
        return sorted(valid, key=lambda write: write[:4])


def _writes_in(replica: Replica, n: int, folder: WorknodeId) -> Iterator[tuple[str, _Write]]:
    table = replica.table
    data = replica.entry_store.data_at(n)
    for index in range(len(data.ops)) if data else ():
        op = data and parse_op(data, index)
        if op and op.node == folder and isinstance(register := op.payload, Register):
            value = to_json(register.value)
            if register.ns == NS_PLAIN and isinstance(value, dict):
                write = _Write(table.hlcs[n], table.authors[n], table.ids[n], index, value)
                yield register.name, write


def term_of(epoch: Json, node: str) -> str:
    # Two nodes can take the same epoch on both sides of a partition. The later write wins.
    return f"{epoch}.{node[:TERM_KEY_DIGITS]}"


@frozen
class Succession:
    """The rules for the role that the register *name* of *folder* records."""

    context: Context
    folder: WorknodeId
    name: str
    repository: str

    def holder(self) -> Mapping[str, Json]:
        """Return the latest valid value of the role's register. Cost: O(landings) if restricted."""
        replica = self.context.node.replica
        since = self._guarded_hlc()
        entry, stored = self._stored(self.name)
        table = replica.table
        if (
            since is None
            or entry is None
            or _could_approve(replica, table.authors[entry], table.hlcs[entry])
        ):
            return stored
        holder: Mapping[str, Json] = {}
        for write in self.context.services.get(_Takes).of(replica, self.folder, self.name):
            author = write.author.hex()
            epoch = write.value["epoch"]
            current = holder.get("epoch")
            is_next = type(epoch) is int and (type(current) is not int or epoch > current)
            may_name_itself = author == holder.get("node") or (
                is_next and self._is_appointed(epoch, write.author)
            )
            if (
                write.hlc <= since
                or (may_name_itself and author == write.value.get("node"))
                or _could_approve(replica, write.author, write.hlc)
            ):
                holder = write.value
        return holder

    def chain(self, term: str) -> Mapping[str, Json]:
        """Return the latest value that the lander of *term* itself wrote to its chain."""
        replica = self.context.node.replica
        name = f"{self.name}:{term}"
        entry, value = self._stored(name)
        table = replica.table
        key = term.partition(".")[2]
        is_own = entry is None or table.authors[entry].hex().startswith(key)
        if is_own or self._guarded_hlc() is None:
            return value
        for n in reversed(replica.entry_store.touching(self.folder)):
            if table.authors[n].hex().startswith(key) and table.should_apply(n):
                writes = dict(_writes_in(replica, n, self.folder))
                if name in writes:
                    return writes[name].value
        return {}

    def is_overwritten(self) -> bool:
        """Return whether the last write does not count."""
        return self._stored(self.name)[1] != self.holder()

    def require_right(self, epoch: int, branch: str) -> None:
        """Raise Denied unless the caller's node may take the role for *epoch*."""
        context = self.context
        node = self.context.node
        may_approve = permission_filter(context, APPROVE)(node.replica.store.root)
        if not may_approve and not self._is_appointed(epoch, node.node_key) and self._ruled():
            raise Denied(
                f"a gate or plan applies, and the lander of {branch} can publish any commit, so "
                "that role needs the permission APPROVE",
                hint="ask a member who has it to run this in a clone: "
                f"mesh land {branch} --via mesh --appoint {node.node_key.hex()[:12]}",
            )

    def appointment(self, epoch: int, node: NodeKey) -> Write:
        return SetRegister(self.folder, NS_APPROVAL, self._appointment_name(epoch, node), True)

    def guard_writes(self) -> list[Write]:
        """Return the marks that gates and plans of early releases lack, if the caller may."""
        may_plan = permission_filter(self.context, PLAN)
        items = filter(may_plan, self._ruled())
        return [write for item in items for write in guard_writes(self.context, item)]

    def _appointment_name(self, epoch: Json, node: NodeKey) -> str:
        return f"{self.name}+{term_of(epoch, node.hex())}"

    def _is_appointed(self, epoch: Json, node: NodeKey) -> bool:
        fields = read_fields(self.context.node.replica, self.folder)
        return bool(fields.register(NS_APPROVAL, self._appointment_name(epoch, node)))

    def _stored(self, name: str) -> tuple[int | None, Mapping[str, Json]]:
        """Return the entry that last wrote a register, whatever its right, and the value."""
        cell = self.context.node.replica.store.register(self.folder, NS_PLAIN, name)
        if cell is None:
            return None, {}
        value = to_json(cell.value)
        return dot_entry(cell.dot), value if isinstance(value, dict) else {}

    def _ruled(self) -> list[WorknodeId]:
        """Return the plans and the items with gates, except those of other repositories."""
        replica = self.context.node.replica
        store = replica.store
        ruled = []
        for item in self.context.node.tasks.settings.with_rules():
            path = lineage(store, item)
            plan = plan_at(replica, path[1]) if len(path) > 1 else None
            links = (read_fields(replica, at).register(NS_PLAIN, REPOSITORY) for at in path)
            is_ours = next(filter(None, links), self.repository) == self.repository
            if is_ours and (gates_at(store, item) or (plan is not None and plan.id == item)):
                ruled.append(item)
        return ruled

    def _guarded_hlc(self) -> int | None:
        store = self.context.node.replica.store
        marks = (store.register(item, NS_PLAN, GUARDED) for item in self._ruled())
        return min((mark.hlc for mark in marks if mark is not None), default=None)


def _could_approve(replica: Replica, author: NodeKey, hlc: int) -> bool:
    """Return whether a node had APPROVE on the whole tree at the timestamp *hlc*."""
    ledger = replica.entry_store.ledger
    return ledger.authority(b"", author) is not None or any(
        (grant := ledger.authority(act.id, author)) is not None
        and grant.akind == MEMBER
        and grant.perms & APPROVE
        and replica.store.root in grant.scopes
        and act.header.hlc < hlc
        and milliseconds(hlc) < grant.exp_ms
        and all(hlc < cut.header.hlc for cut in ledger.cuts_of(act.id))
        for act in ledger.grants_held(author)
    )
