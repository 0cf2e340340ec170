"""
Bounded memory (P4): every queue, buffer and cache stays within its named limit.

A table lists each name, its limit, and how to read it from a running engine. The report shows the
highest values seen. Private attributes are read deliberately, because internal state is what could
grow unnoticed.
"""

# ruff: noqa: SLF001

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, ClassVar, Final

from attrs import define, field

from mesh.core import limits
from mesh.gossip import limits as gossip
from simulations.checkers.checker import Checker

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from mesh.core.inputs import Input
    from mesh.engine.engine import Engine
    from mesh.gossip.session import Session
    from mesh.gossip.tree import Link
    from simulations.host import Host
    from simulations.pipe import End

#: One in this many steps is checked; unbounded growth is merely detected a little later.
SAMPLE_ONE_IN: Final = 97
#: For one in this many messages, the link's send buffer is checked.
SENT_ONE_IN: Final = 16

#: Membership tracks peers, addresses without a peer, and one target per link.
TARGETS_MAX: Final = limits.PEERS_MAX + gossip.HINTS_MAX + limits.LINKS_MAX

type _Read = Callable[["Engine"], int]


def _sessions(engine: Engine, size: Callable[[Session], int]) -> int:
    return max(map(size, engine.reconcile._sessions.values()), default=0)


def _pushes(engine: Engine, size: Callable[[Link], int]) -> int:
    return max(map(size, engine.broadcast._links.values()), default=0)


def _announced(link: Link) -> int:
    return len(link.announcements.waiting)


def _events(engine: Engine) -> int:
    last = engine.reader.last_cursor()
    first = engine.reader.events(0, 1)
    return last - first[0].cursor + 1 if first else 0


#: (name, limit, accessor).
_ENGINE: Final[tuple[tuple[str, int, _Read], ...]] = (
    ("deferred", limits.DEFERRED_ENTRIES_MAX, lambda e: len(e.replica.admission.deferred)),
    ("deferred bytes", limits.DEFERRED_BYTES_MAX, lambda e: e.replica.admission.deferred.size),
    ("waiting", limits.WAITING_ENTRIES_MAX, lambda e: len(e.replica.admission.waiting)),
    ("waiting bytes", limits.WAITING_BYTES_MAX, lambda e: e.replica.admission.waiting.size),
    ("refusals", limits.REFUSALS_KEPT_MAX, lambda e: len(e.replica.admission.refusals)),
    ("pending rows", limits.PENDING_ROWS_MAX, lambda e: len(e.replica.pending)),
    ("links", limits.LINKS_MAX, lambda e: len(e.links)),
    ("dials", gossip.DIALS_MAX, lambda e: len(e.membership._dials)),
    ("targets", TARGETS_MAX, lambda e: len(e.membership.targets)),
    ("wants", gossip.WANTS_MAX, lambda e: _sessions(e, lambda s: len(s.wants))),
    ("bisections", gossip.BISECTIONS_MAX, lambda e: _sessions(e, lambda s: len(s.split))),
    ("known proofs", gossip.PROOFS_KNOWN_MAX, lambda e: _sessions(e, lambda s: len(s.proofs))),
    ("trees", gossip.TREES_MAX, lambda e: len(e.broadcast._origins)),
    ("known lanes", gossip.KNOWN_LANES_MAX, lambda e: _pushes(e, lambda p: len(p.known))),
    ("eager or lazy", gossip.TREES_MAX, lambda e: _pushes(e, lambda p: len(p.eager))),
    ("refused", gossip.TREES_MAX, lambda e: _pushes(e, lambda p: len(p.refused))),
    (
        "authors_by_number",
        gossip.HAVE_AUTHORS_MAX,
        lambda e: _pushes(e, lambda p: len(p.authors_by_number)),
    ),
    ("announced", gossip.ANNOUNCED_MAX, lambda e: _pushes(e, _announced)),
    ("awaited", gossip.AWAITED_MAX * limits.LINKS_MAX, lambda e: len(e.broadcast._awaited)),
    ("events", limits.EVENTS_KEPT_MAX, _events),
)


@define(eq=False)
class Bounds(Checker):
    """Checks queue and cache limits on a sample of steps, and on every host at the end."""

    NAME: ClassVar[str] = "bounds"

    #: The highest values seen, by name, including those without a limit here (parked, inbox).
    high_water: dict[str, int] = field(factory=dict)
    _steps: int = 0
    _sent: int = 0

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        self._steps += 1
        if self._steps % SAMPLE_ONE_IN == 0 and host.is_honest:
            self._check_host(host)

    def sent(self, host: Host, end: End, data: bytes) -> None:
        self._sent += 1
        if self._sent % SENT_ONE_IN == 0:
            self._record(host, "outbox bytes", end.backlog, limits.OUTBOX_BYTES_MAX)

    def quiesced(self) -> None:
        for host in self.world.honest:
            self._check_host(host)

    def _check_host(self, host: Host) -> None:
        engine = host.running
        for name, limit, read in _ENGINE:
            self._record(host, name, read(engine), limit)
        # An author with future timestamps can park any number; a full inbox pauses the links.
        self._record(host, "parked", len(engine.replica.table.parked), None)
        self._record(host, "inbox", len(host.inbox), None)

    def _record(self, host: Host, name: str, value: int, limit: int | None) -> None:
        self.checks += 1
        if value > self.high_water.get(name, -1):
            self.high_water[name] = value
            if limit is not None and value > limit:
                self.fail(
                    host, f"the queue or cache {name!r} has size {value}, over its limit {limit}"
                )
