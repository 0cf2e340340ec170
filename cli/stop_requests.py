"""SIGINT and SIGTERM as requests to stop, for the commands that run an event loop."""

from __future__ import annotations

import math
import signal
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager
from typing import Self

import trio

from mesh.core.limits import SIGNAL_ECHO_S


class StopRequests:
    """An endless iterator over signals, without those that only repeat a request."""

    def __init__(self) -> None:
        self._echo_until_s = -math.inf
        self._signals: AsyncIterator[int]

    @contextmanager
    def received(self) -> Iterator[Self]:
        """Receive the signals in this block. After it, only a new SIGTERM ends the process."""
        # When the block ends, trio passes unread signals to the earlier handler. Under the default
        # action, a repeated SIGTERM would then kill the process.
        if signal.getsignal(signal.SIGTERM) == signal.SIG_DFL:
            signal.signal(signal.SIGTERM, self._end_unless_echo)
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as self._signals:
            yield self

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> int:
        number = await anext(self._signals)
        while self._is_echo():
            number = await anext(self._signals)
        self._echo_until_s = time.monotonic() + SIGNAL_ECHO_S
        return number

    def _is_echo(self) -> bool:
        return time.monotonic() < self._echo_until_s

    def _end_unless_echo(self, number: int, _frame: object) -> None:
        if not self._is_echo():
            signal.signal(number, signal.SIG_DFL)
            signal.raise_signal(number)
