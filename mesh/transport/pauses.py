"""A longer backoff than the engine's, for dials that cost a third party: a relay or a proxy."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from copy import copy
from typing import Final

import trio

from crdt.classes import define, field, frozen
from mesh.core.backoff import Backoff
from mesh.core.bounded import drop_oldest
from mesh.core.inputs import Address
from mesh.core.limits import PEERS_MAX
from mesh.transport.tcp import DialError, Obstacle

#: The first pause, which doubles with each further failure.
PAUSE_S_MIN: Final = 0.25
#: A member that returns dials the others itself, so they need not ask often.
PAUSE_S_MAX: Final = 30.0


@frozen
class _Pause:
    backoff: Backoff
    error: DialError


@define(eq=False)
class Pauses:
    """Repeats the last failure of an address for a while, in place of dialling it."""

    #: At most `PEERS_MAX`, the oldest first.
    _pauses: dict[Address, _Pause] = field(factory=dict)

    @contextmanager
    def attempt(self, address: Address) -> Iterator[None]:
        """Enclose a dial of *address*. Raises its last DialError during a pause."""
        last = self._pauses.get(address)
        if last is not None and not last.backoff.is_due(trio.current_time()):
            # The peer may have returned since the relay answered.
            last.error.is_absent = False
            raise last.error.with_traceback(None)
        try:
            yield
        except DialError as error:
            # A copy, so that dials which fail together count as one try.
            backoff = copy(last.backoff) if last else Backoff()
            is_refusal = isinstance(error, Obstacle) and error.is_refusal
            first_s = PAUSE_S_MAX if is_refusal else PAUSE_S_MIN
            backoff.pause(trio.current_time(), first_s, PAUSE_S_MAX)
            self._pauses[address] = _Pause(backoff, error)
            drop_oldest(self._pauses, PEERS_MAX)
            raise
        self._pauses.pop(address, None)

    def errors(self) -> list[DialError]:
        """Return the last failure of each address whose last dial has failed."""
        return [pause.error for pause in self._pauses.values()]

    def clear(self) -> None:
        self._pauses.clear()
