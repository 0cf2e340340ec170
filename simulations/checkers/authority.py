"""
Authorization (P3): no honest host applies an operation that no grant covers.

The replicas' own validator is not consulted. Intruders know by construction which of their
operations are authorized, and the dots of the others must never appear on an honest host. The write
checkers verify that these change no counter and remove nothing. Authorized operations must be
present after the faults are healed. The grants that a host has cached must be the current ones.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, ClassVar

from attrs import define

from capability import ops
from capability.entry import LANE_DATA
from crdt.cells import LOG, MULTI, REGISTER, SET, DotCell, RegisterCell, dot
from mesh.core.records import PutEntry, Record
from mesh.worknode.lookup import reading
from simulations.checkers.caches import stale_grants
from simulations.checkers.checker import Checker
from simulations.intruder import Intruder, IntruderOp

if TYPE_CHECKING:
    from mesh.core.inputs import Submit
    from simulations.host import Host


@define(eq=False)
class Authority(Checker):
    """
    Checks that honest hosts apply exactly the permitted operations of intruders.

    Forbidden ones are checked when they are stored, and all at rest. Only a host's own writes use
    its cached grants, so those are checked around each write, when rights change, and at rest.
    """

    NAME: ClassVar[str] = "authority"

    def intruders(self) -> Iterator[Intruder]:
        """Yield the world's intruders."""
        return (watcher for watcher in self.world.watch.watchers if isinstance(watcher, Intruder))

    def submitted(self, host: Host, request: Submit) -> None:
        del request
        if host.is_honest:
            self._check_cached_grants(host)

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        if not host.is_honest or not host.is_up:
            return
        stored = [record for record in records if type(record) is PutEntry]
        if any(record.own or record.entry.header.lane != LANE_DATA for record in stored):
            self._check_cached_grants(host)
        for intruder in self.intruders():
            for record in stored:
                for operation in intruder.operations.get(record.entry.id, ()):
                    self._check_operation(host, operation)

    def _check_cached_grants(self, host: Host) -> None:
        stale = next(stale_grants(host.running.replica), "")
        self.require(host, stale, that=not stale)

    def quiesced(self) -> None:
        for host in self.world.honest:
            self._check_cached_grants(host)
        for intruder in self.intruders():
            for host in self.world.honest:
                for operations in intruder.operations.values():
                    for operation in operations:
                        self._check_operation(host, operation)
                self._check_authorized(host, intruder)

    def _check_operation(self, host: Host, operation: IntruderOp) -> None:
        is_applied = None if operation.is_covered else _is_applied(host, operation)
        if is_applied is not None:
            self.checks += 1
            if is_applied:
                self.fail(host, f"applied an operation that no grant permits: {operation.op}")

    def _check_authorized(self, host: Host, intruder: Intruder) -> None:
        stored = host.running.replica.port.row(intruder.signer.public, 1).seq
        operations = (
            operation
            for entry in intruder.log[:stored]
            for operation in intruder.operations[entry.id]
        )
        covered = [operation for operation in operations if operation.is_covered]
        if covered:
            payload = covered[-1].op.payload
            assert isinstance(payload, ops.Register), "only register writes are authorized"
            shown = reading.register(host.running.replica, intruder.scope, payload.ns, payload.name)
            self.require(
                host, f"did not apply the authorized write {payload}", that=shown == payload.value
            )


def _is_applied(host: Host, operation: IntruderOp) -> bool | None:
    """Whether the operation took effect; None if it is not stored or leaves no trace."""
    replica = host.running.replica
    op = operation.op
    n = replica.table.number.get(operation.entry)
    record = replica.store.worknodes.get(op.node)
    if n is None:
        return None
    if record is None:
        return False
    at = dot(n, operation.index)
    payload = op.payload
    match payload:
        case ops.Create():
            return at in record.creates
        case ops.Move():
            return any(key[3:] == (operation.entry, operation.index) for key in record.moves)
        case ops.Register(ns=ns, name=name):
            cell = record.cells.get((ns, name, REGISTER))
            return isinstance(cell, RegisterCell) and cell.dot == at
        case ops.SetAdd() | ops.MultiValue() | ops.Append():
            kind = {ops.SetAdd: SET, ops.MultiValue: MULTI, ops.Append: LOG}[type(payload)]
            cell = record.cells.get((payload.ns, payload.name, kind))
            return isinstance(cell, DotCell) and at in cell.dots
        case _:
            # Increments and removals are checked by comparison with the acknowledged writes.
            return None
