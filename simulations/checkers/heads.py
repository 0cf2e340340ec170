"""
Heads: a new entry's causal past includes what its author had applied, even if one log is lost.

Only the `HEADS_MAX` authors whose entries arrived last are promised, since an entry may have no
room for more.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar

from attrs import define, field

from capability.entry import LANE_DATA, Entry
from capability.ids import NodeKey
from capability.limits import HEADS_MAX
from mesh.core.effects import Persist
from mesh.core.records import PutEntry, PutMeta
from mesh.replica.repair.recovery import META_RECOVER
from simulations.checkers.checker import Checker

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from mesh.core.inputs import Input
    from simulations.host import Host


@define
class _Arrivals:
    """The data entries that a host has stored since its own last one."""

    records: list[PutEntry] = field(factory=list)
    #: The numbers of those that were applied in the step in which they arrived.
    applied: set[int] = field(factory=set)


@define(eq=False)
class Heads(Checker):
    """Checks that an entry omits only heads that remain reachable without any one other log."""

    NAME: ClassVar[str] = "heads"

    _arrivals: dict[int, _Arrivals] = field(factory=dict)

    def started(self, host: Host) -> None:
        self._arrivals[host.number] = _Arrivals()

    def reloaded(self, host: Host) -> None:
        self.started(host)

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        del inputs
        if not host.is_honest or not (stored := _data_entries(effects)):
            return
        arrived = []
        for record in stored:
            if record.entry.header.author != host.signer.public:
                self._arrivals[host.number].records.append(record)
                arrived.append(record.n)
                continue
            if record.own and record.n not in _returned_from_set_aside(effects):
                self._check(host, record.entry)
            self._arrivals[host.number] = _Arrivals()
        # Only now: an entry may have become valid after a write of the same step.
        applied = filter(host.running.replica.table.should_apply, arrived)
        self._arrivals[host.number].applied.update(applied)

    def _check(self, host: Host, entry: Entry) -> None:
        arrivals = self._arrivals[host.number]
        table = host.running.replica.table
        heads = _heads(host, entry)
        latest: dict[NodeKey, PutEntry] = {}
        for record in reversed(arrivals.records):
            latest.setdefault(record.entry.header.author, record)
        omitted = {
            record.entry.id
            for record in list(latest.values())[:HEADS_MAX]
            if record.n in arrivals.applied and table.should_apply(record.n)
        }.difference(heads)
        self.checks += 1
        if not omitted:
            return
        newest_first = [
            (it.id, it.header.author, (it.header.prev, *_heads(host, it)))
            for it in (record.entry for record in reversed(arrivals.records))
        ]
        for lost in latest:
            past = set(heads)
            for entry_id, author, parents in newest_first:
                if entry_id in past and author != lost:
                    past.update(parents)
            message = f"a new entry loses part of its past without the log of {lost.hex()[:8]}"
            self.require(host, message, that=omitted <= past)


def _returned_from_set_aside(effects: Sequence[Effect]) -> set[int]:
    """Return the entries that end a recovery. Their heads were checked when they were written."""
    return {
        record.n
        for effect in effects
        if type(effect) is Persist and PutMeta(META_RECOVER, b"") in effect.records
        for record in effect.records
        if type(record) is PutEntry
    }


def _data_entries(effects: Sequence[Effect]) -> list[PutEntry]:
    return [
        record
        for effect in effects
        if type(effect) is Persist
        for record in effect.records
        if type(record) is PutEntry and record.entry.header.lane == LANE_DATA
    ]


def _heads(host: Host, entry: Entry) -> tuple[bytes, ...]:
    data = host.running.replica.entry_store.data_of(entry)
    return () if data is None else data.refs[: data.nheads]
