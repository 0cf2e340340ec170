"""
Watchers: read-only observers of a simulation, such as invariant checkers and meters.

Only the methods that a watcher overrides are called, so it costs nothing for other events. A
checker raises `Violation` when its invariant fails.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any

from attrs import define, field

from mesh.core.effects import Effect, Reply
from mesh.core.events import Event
from mesh.core.inputs import Input, Submit
from mesh.core.records import Record

if TYPE_CHECKING:
    from mesh.core.errors import MeshError
    from mesh.replica.pruning.rewrite import Rewrite
    from simulations.host import Host
    from simulations.pipe import End
    from simulations.world import World


class Violation(Exception):
    """An invariant that failed in a simulation: its name, the host, and what was observed."""

    def __init__(self, checker: str, host: str, what: str) -> None:
        super().__init__(f"{checker}: {host}: {what}")
        self.checker = checker
        self.host = host
        self.what = what


class Watcher:
    """The base class of a simulation's watchers. Override the callbacks for events of interest."""

    def started(self, host: Host) -> None:
        """Called when a host has loaded its engine from disk, before the engine runs."""

    def died(self, host: Host, *, survived: bool) -> None:
        """
        Called when a host's process dies, while its engine can still be inspected.

        *survived* is true if a disk commit was in progress and reached the disk.
        """

    def submitted(self, host: Host, request: Submit) -> None:
        """Called just before a client's write request reaches a host's engine."""

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        """Called after a host's engine handles a batch of inputs, before the resulting I/O."""

    def recorded(self, host: Host, records: Sequence[Record]) -> None:
        """Called when *records* reach a host's disk, even by a commit cut short by a crash."""

    def disk_replaced(self, host: Host, *, lost_data: bool = True) -> None:
        """
        Called when a host's disk has been replaced, before the host restarts.

        With *lost_data*, the new disk is an older copy or only the readable part. Otherwise nothing
        is lost, but a repair may have set some of the host's own entries aside.
        """

    def swapping(self, host: Host, rewrite: Rewrite) -> None:
        """Called when a pruned database is complete, just before it replaces a host's old one."""

    def reloaded(self, host: Host) -> None:
        """Called when a running host has loaded its pruned database, before that step's I/O."""

    def pruning_failed(self, host: Host, error: MeshError) -> None:
        """Called when a host gives up an attempt to prune, and keeps its data."""

    def committed(self, host: Host, effects: Sequence[Effect]) -> None:
        """Called when a host's disk commit completes, before dependent messages are sent."""

    def answered(self, host: Host, reply: Reply) -> None:
        """Called when a host replies to a client's request, with a result or an error."""

    def emitted(self, host: Host, events: Sequence[Event]) -> None:
        """Called when a host delivers change events to its subscribers."""

    def sent(self, host: Host, end: End, data: bytes) -> None:
        """A message was sent on a link."""

    def fault_injected(self, what: str) -> None:
        """A fault took effect."""

    def quiesced(self) -> None:
        """Called at the end of a simulation, once faults are over and the hosts converge."""


@define(eq=False)
class Progress(Watcher):
    """Reports a simulation's progress ten times per simulated minute."""

    world: World
    minutes: float
    echo: Callable[[str], None]
    _is_reporting: bool = False

    def started(self, host: Host) -> None:  # noqa: ARG002 - the first host starts the clock
        if not self._is_reporting:
            self._is_reporting = True
            self._report()

    def _report(self) -> None:
        self.echo(f"{self.world.now_s / 60:.1f} of {self.minutes:g} virtual minutes")
        self.world.after(6_000_000, self._report)


_HOOKS = tuple(name for name in vars(Watcher) if not name.startswith("_"))


def _ignore(*_args: object, **_options: object) -> None:
    """Do nothing: the callback for a simulation event that no watcher handles."""


@define(eq=False)
class Watch:
    """Dispatches events to watchers in the order added. `faults` counts the faults."""

    faults: Counter[str] = field(factory=Counter)
    watchers: list[Watcher] = field(factory=list)
    started: Callable[..., None] = _ignore
    died: Callable[..., None] = _ignore
    submitted: Callable[..., None] = _ignore
    stepped: Callable[..., None] = _ignore
    recorded: Callable[..., None] = _ignore
    disk_replaced: Callable[..., None] = _ignore
    swapping: Callable[..., None] = _ignore
    reloaded: Callable[..., None] = _ignore
    pruning_failed: Callable[..., None] = _ignore
    committed: Callable[..., None] = _ignore
    answered: Callable[..., None] = _ignore
    emitted: Callable[..., None] = _ignore
    sent: Callable[..., None] = _ignore
    quiesced: Callable[..., None] = _ignore
    _fault_injected: Callable[..., None] = _ignore

    def fault_injected(self, what: str) -> None:
        """Report that a fault of this kind took effect."""
        self.faults[what] += 1
        self._fault_injected(what)

    def add(self, watcher: Watcher) -> None:
        """Add a watcher."""
        self.watchers.append(watcher)
        self._bind()

    def remove(self, watcher: Watcher) -> None:
        """Remove a watcher."""
        self.watchers.remove(watcher)
        self._bind()

    def _bind(self) -> None:
        for name in _HOOKS:
            callbacks = [
                getattr(watcher, name)
                for watcher in self.watchers
                if getattr(type(watcher), name) is not getattr(Watcher, name)
            ]
            setattr(
                self, "_fault_injected" if name == "fault_injected" else name, _combine(callbacks)
            )


def _combine(callbacks: Sequence[Callable[..., Any]]) -> Callable[..., None]:
    if not callbacks:
        return _ignore
    if len(callbacks) == 1:
        return callbacks[0]

    def dispatch(*args: object, **options: object) -> None:
        for call in callbacks:
            call(*args, **options)

    return dispatch
