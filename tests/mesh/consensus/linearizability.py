"""
A linearizability checker for the responses that agents received.

Each task is checked separately: a history is linearizable if that of every task is (locality).

Source: Wing, Gong: Testing and Verifying Concurrent Objects, 1993; Lowe: Testing for
    Linearizability, 2017 (memoization of visited states); Herlihy, Wing: Linearizability: A
    Correctness Condition for Concurrent Objects, 1990 (locality).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

from tests.mesh.consensus.claims import Call, Command, step

#: Search states per task. A history that needs more is too concurrent to check.
STATES_MAX = 500_000


def violations(calls: Iterable[Call]) -> list[list[Call]]:
    """Return the calls of each task whose history is not linearizable."""
    by_task: dict[int, list[Call]] = defaultdict(list)
    for call in calls:
        if not call.is_void:
            by_task[call.command.task].append(call)
    return [task for task in by_task.values() if not is_linearizable(task)]


def is_linearizable(calls: list[Call]) -> bool:
    """Whether one task's calls have a sequential order that respects their timing."""
    known = [call for call in calls if call.answered is not None and call.answered >= 0]
    seen = {call.answer for call in known} | {
        c.command.number for c in calls if c.command.kind != "claim"
    }
    # A call with an unknown outcome matters only if another call observed its effect.
    open_ = [
        c for c in calls if c not in known and c.command.kind != "read" and c.command.number in seen
    ]
    ordered = sorted(known, key=lambda call: call.requested) + open_
    return _search(ordered, len(known))


def _search(calls: list[Call], known: int) -> bool:
    """Search depth first for a valid order. The first *known* calls have a response."""
    waiting = [(0, 0)]
    tried = {(0, 0)}
    while waiting:
        done, holder = waiting.pop()
        left = [n for n in range(known) if not done >> n & 1]
        if not left:
            return True
        # A call that starts after another has returned must be ordered after it.
        end = min(calls[n].answered or 0 for n in left)
        for n in (*range(known, len(calls)), *reversed(left)):
            call = calls[n]
            if done >> n & 1 or call.requested > end:
                continue
            after, answer = step(holder, call.command)
            if answer != call.answer if n < known else after == holder:
                continue
            state = done | 1 << n, after
            if state not in tried:
                tried.add(state)
                waiting.append(state)
        assert len(tried) <= STATES_MAX, f"too many orders of {len(calls)} calls"
    return False


def describe(*lines: str) -> list[Call]:
    """
    Parse calls written as `claim 1 from 0 to 5: 1`.

    A call without a response, such as `claim 1 from 0`, has an unknown outcome.
    """
    calls = []
    for line in lines:
        words = line.replace(":", "").split()
        act = Command(words[0], 0, int(words[1]))
        call = Call(act, int(words[3]))
        if len(words) > 4:
            call.answered = int(words[5])
            call.answer = {"yes": True, "no": False}.get(words[6], words[6])
            if isinstance(call.answer, str):
                call.answer = int(call.answer)
        calls.append(call)
    return calls
