"""
This machine's workers and Python loops, as their status files describe them.

A worker is *frozen* if its process lives, but has shown no sign of life for `FROZEN_S`. The node
times that silence by its own monotonic clock, which stands still while the machine sleeps. Each
call of `own_workers` reads the files, and the monitor makes one every few seconds.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Literal

from capability.ids import WorknodeId
from crdt.classes import define, field, frozen
from mesh.core.errors import MeshError
from mesh.node.node import Node
from mesh.node.stalls import Stalls
from mesh.observe.processes import is_running
from mesh.storage.loop_registry import LoopRegistration, loop_registrations
from mesh.storage.worker_registry import Registration, registrations
from mesh.storage.worker_status import FROZEN_S, WorkerStatus, parse_status
from mesh.worknode.items.resolve import resolve

type AnyRegistration = Registration | LoopRegistration
#: `away` is for the workers of a machine that does not respond.
type WorkerState = Literal["idle", "busy", "paused", "frozen", "away"]


@frozen
class OwnWorker:
    """A `mesh work` process or a Python loop of this machine."""

    registration: AnyRegistration
    status: WorkerStatus
    is_frozen: bool

    def subtree(self, node: Node) -> WorknodeId | None:
        """Return the item below which it takes tasks; None if that item is unknown here."""
        under = self.status.under
        with suppress(MeshError):
            return resolve(node.replica, under) if under else node.replica.store.root
        return None

    def state(self) -> WorkerState:
        is_paused = bool(self.registration.pause_reason())
        return state_of(is_frozen=self.is_frozen, is_paused=is_paused, busy=self.status.busy)


def state_of(*, is_frozen: bool, is_paused: bool, busy: int) -> WorkerState:
    if is_frozen:
        return "frozen"
    if is_paused:
        return "paused"
    return "busy" if busy else "idle"


@define(eq=False)
class _Seen:
    """What the node has last read of one worker."""

    text: bytes
    status: WorkerStatus
    alive_ms: int
    is_frozen: bool = False


@define(eq=False)
class _Watch:
    seen: dict[AnyRegistration, _Seen] = field(factory=dict)


def own_workers(node: Node) -> list[OwnWorker]:
    """Read the status files. A worker without one is left out."""
    watch = node.services.get(_Watch)
    home = node.home.path
    listed: list[AnyRegistration] = [*registrations(home), *loop_registrations(home)]
    readings = ((it, _read(node, it, watch.seen.get(it))) for it in listed)
    watch.seen = {it: seen for it, seen in readings if seen is not None}
    return [OwnWorker(it, seen.status, seen.is_frozen) for it, seen in watch.seen.items()]


def _read(node: Node, registration: AnyRegistration, before: _Seen | None) -> _Seen | None:
    text = registration.read_status()
    if text is None or not is_running(registration.process):
        return None
    now_ms = node.now().mono_ms
    if before is None or text != before.text:
        status = parse_status(text) or (before and before.status)
        return _Seen(text, status, now_ms) if status else None
    # A worker that has stood still together with this node has had no chance to write.
    silent_s = (now_ms - before.alive_ms) / 1_000
    before.is_frozen |= node.services.get(Stalls).has_witnessed(FROZEN_S, within_s=silent_s)
    return before


def note_alive(node: Node, registration: AnyRegistration | None) -> None:
    """Record that a worker has just sent a request."""
    if registration and (seen := node.services.get(_Watch).seen.get(registration)):
        seen.alive_ms = node.now().mono_ms
        seen.is_frozen = False


def is_frozen(node: Node, registration: AnyRegistration | None) -> bool:
    """Whether the last reading has found a worker frozen. This reads no file."""
    seen = registration and node.services.get(_Watch).seen.get(registration)
    return bool(seen and seen.is_frozen)
