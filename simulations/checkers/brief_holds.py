"""The limit on how long a host keeps a held write from its peers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar

from attrs import define, field

from mesh.core.limits import HOLD_MS
from simulations.checkers.checker import Checker

if TYPE_CHECKING:
    from mesh.core.effects import Effect
    from mesh.core.inputs import Input
    from simulations.host import Host


@define(eq=False)
class BriefHolds(Checker):
    """
    Checks that a host with a held write has a timer within `HOLD_MS` of that write.

    A pause or a slow disk may delay the timer, so the time at which it fires is not checked.
    """

    NAME: ClassVar[str] = "brief holds"

    #: When each held row was written, in monotonic ms, by host and slot.
    _since_ms: dict[int, dict[int, int]] = field(factory=dict)

    def started(self, host: Host) -> None:
        self._since_ms.pop(host.number, None)

    def stepped(self, host: Host, inputs: Sequence[Input], effects: Sequence[Effect]) -> None:
        known = self._since_ms.get(host.number, {})
        held = host.running.replica.pending.held
        since_ms = {slot: known.get(slot, host.now.mono_ms) for slot in held}
        self._since_ms[host.number] = since_ms
        if since_ms and host.is_honest:
            due_ms = host.running.replica.pending.deadline
            is_timely = due_ms is not None and due_ms <= min(since_ms.values()) + HOLD_MS
            self.require(host, f"may hold a write for over {HOLD_MS} ms", that=is_timely)
