"""A sampling profile of the node's whole process, in CPU time per task."""

from __future__ import annotations

import signal
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from types import FrameType
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from tests.bench.replica_cost.clock import CpuClock

_PERIOD_S: Final = 0.001
_SHOWN: Final = 30


@contextmanager
def sampling(clock: CpuClock) -> Iterator[Counter[str]]:
    """Yield the node's CPU seconds by function, including what each calls. Peers are left out."""
    seconds, last_s = Counter[str](), clock.cpu_s()

    def sample(_: int, frame: FrameType | None) -> None:
        nonlocal last_s
        used_s, names = clock.cpu_s() - last_s, set()
        while frame is not None:
            if "/trio/" not in (path := frame.f_code.co_filename) and "/tests/" not in path:
                names.add(f"{Path(path).stem}.{frame.f_code.co_qualname}")
            frame = frame.f_back
        seconds.update(dict.fromkeys(names, max(0.0, used_s)))
        last_s = clock.cpu_s()

    signal.signal(signal.SIGPROF, sample)
    signal.setitimer(signal.ITIMER_PROF, _PERIOD_S, _PERIOD_S)
    try:
        yield seconds
    finally:
        signal.setitimer(signal.ITIMER_PROF, 0)


def lines_of(seconds: Counter[str], tasks: int) -> list[str]:
    return [f"{1e3 * s / tasks:6.2f} ms  {name}" for name, s in seconds.most_common(_SHOWN)]
