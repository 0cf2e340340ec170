"""Takes the turn from a thread that keeps it, and moves the clock while it cannot jump."""

from __future__ import annotations

import sys
import time
import traceback
from types import FrameType
from typing import Final

from mesh.testing.virtual.turns import REAL, Turns

_TICK_S: Final = 0.05
#: While the clock runs at real speed, this is its resolution.
_FINE_TICK_S: Final = 0.002
#: A thread that gets less of a core is blocked, and not just slow on a busy machine. A guess.
_BLOCKED_SHARE: Final = 0.005
#: Older threads may use a little CPU time beside a blocked one. So a turn also ends after this
#: many times its patience. A guess.
_PATIENCES_MAX: Final = 30


def watch(turns: Turns) -> None:
    """Run until the simulation is over, on a thread that takes no turns."""
    waits = -1
    held_s = 0.0
    #: The CPU time of the present turn, and the part of it that has gone into imports.
    used_s = 0.0
    importing_s = 0.0
    cpu_s = 0.0
    while not turns.is_over:
        was_real = turns.is_at_real_speed
        tick_s = _FINE_TICK_S if was_real else _TICK_S
        before_s = REAL.monotonic()
        REAL.sleep(tick_s)
        turns.follow_real_time(REAL.monotonic() - before_s if was_real else 0)
        cpu_before_s = cpu_s
        cpu_s = time.process_time() - time.thread_time()
        holder = turns.holder
        if holder is not None and waits == turns.waits:
            frame = sys._current_frames().get(holder.ident)  # noqa: SLF001 - it is documented
            is_importing = frame is not None and _is_importing(frame)
            # Ticks are counted instead of seconds, since the whole process may have stood still.
            held_s += tick_s
            used_s += cpu_s - cpu_before_s
            importing_s += cpu_s - cpu_before_s if is_importing else 0
            if held_s < holder.patience_s:
                continue
            is_blocked = used_s < _BLOCKED_SHARE * held_s
            is_overdue = max(used_s - importing_s, held_s / _PATIENCES_MAX) > holder.patience_s
            if not (is_blocked or is_overdue):
                continue
            if frame is not None and (is_blocked or not is_importing):
                turns.take_turn(waits, f"a thread that computed or blocked at {_place_of(frame)}")
        waits = turns.waits
        held_s = 0.0
        used_s = 0.0
        importing_s = 0.0


def _place_of(innermost: FrameType) -> str:
    """Return the innermost line that is neither the standard library's nor this package's."""
    chosen = innermost
    for frame, _ in traceback.walk_stack(innermost):
        module = frame.f_globals.get("__name__", "")
        is_ours = module.rpartition(".")[0] == __package__
        if not (is_ours or module.partition(".")[0] in sys.stdlib_module_names):
            chosen = frame
            break
    return f"{chosen.f_code.co_filename}:{chosen.f_lineno}"


def _is_importing(frame: FrameType) -> bool:
    """
    Whether the thread is importing a module.

    If a slow import cost the thread its turn, a process's first run would differ from later ones.
    """
    files = (it.f_code.co_filename for it, _ in traceback.walk_stack(frame))
    return any(file.startswith("<frozen importlib") for file in files)
