"""
P3: no honest host applies an operation that no grant covers.

The replicas' own validator is not consulted. Intruders know by construction which of their
operations are authorized, and the dots of the others must never appear on an honest host. The write
checkers verify that these change no counter and remove nothing. Authorized operations must be
present at rest.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING, ClassVar

from attrs import define

from capability import ops
from crdt.cells import LOG, MULTI, REGISTER, SET, DotCell, RegisterCell, dot
from mesh.core.records import PutEntry, Record
from mesh.worknode import reading
from simulations.checkers.checker import Checker
from simulations.intruder import Deed, Intruder

if TYPE_CHECKING:
    from simulations.host import Host


@define(eq=False)
class Unauthorised(Checker):
    """Checks intruders' operations when they are stored, and again at rest."""

    NAME: ClassVar[str] = "authority"

    def intruders(self) -> Iterator[Intruder]:
        """Yield the world's intruders."""
        return (one for one in self.world.watch.watchers if isinstance(one, Intruder))

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        if not host.is_honest or not host.is_up:
            return
        for intruder in self.intruders():
            for record in records:
                if type(record) is PutEntry:
                    for deed in intruder.deeds.get(record.entry.id, ()):
                        self._look(host, deed)

    def quiesced(self) -> None:
        for intruder in self.intruders():
            for host in self.world.honest:
                for deeds in intruder.deeds.values():
                    for deed in deeds:
                        self._look(host, deed)
                self._look_inside(host, intruder)

    def _look(self, host: Host, deed: Deed) -> None:
        shows = None if deed.is_covered else _shows(host, deed)
        if shows is not None:
            self.checks += 1
            if shows:
                self.object(host, f"shows {deed.op}, which no grant covers")

    def _look_inside(self, host: Host, intruder: Intruder) -> None:
        held = host.running.replica.port.row(intruder.signer.public, 1).seq
        deeds = (deed for entry in intruder.log[:held] for deed in intruder.deeds[entry.id])
        covered = [deed for deed in deeds if deed.is_covered]
        if covered:
            payload = covered[-1].op.payload
            assert isinstance(payload, ops.Register), "only register writes are authorized"
            shown = reading.register(host.running.replica, intruder.yard, payload.ns, payload.name)
            self.demand(host, f"lacks {payload}, which is covered", that=shown == payload.value)


def _shows(host: Host, deed: Deed) -> bool | None:
    """Whether the operation took effect; None if it is not stored or leaves no trace."""
    replica, op = host.running.replica, deed.op
    n, record = replica.table.number.get(deed.entry), replica.store.worknodes.get(op.node)
    if n is None:
        return None
    if record is None:
        return False
    at, payload = dot(n, deed.index), op.payload
    match payload:
        case ops.Create():
            return at in record.creates
        case ops.Move():
            return any(key[3:] == (deed.entry, deed.index) for key in record.moves)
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
