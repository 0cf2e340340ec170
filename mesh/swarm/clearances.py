"""
Clearances: what an arbiter has promised, and whose turn it is below a rate.

A clearance lets one node claim one attempt at a task. It is *open* until that claim arrives, and
lapses if none does. For a task below a rate, the arbiter adds its open clearances to the starts of
the last period. It counts those starts both by its own clearances and by the asker's log, and takes
the larger number.

Nodes that find a rate full wait in line, and each is told when to ask again. Otherwise the arbiter
and its neighbours would take every start.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Sequence
from enum import IntEnum
from typing import Final

from capability.ids import NodeKey, WorknodeId
from crdt.classes import define, field, frozen
from mesh.core.bounded import put_newest
from mesh.core.inputs import Now, RateCount
from mesh.core.limits import PEERS_MAX
from mesh.swarm.confirmations import RIVAL_MS_MAX

#: A clearance lapses after this time, which outlasts its holder's wait for a rival.
CLEARANCE_MS: Final = RIVAL_MS_MAX + 5_000
#: The most open clearances, and the most starts that are remembered for one rate. An estimate:
#: twenty jobs on each of `PEERS_MAX` nodes. Beyond this, the oldest is forgotten.
CLEARANCES_MAX: Final = 20_480
#: Rates that one arbiter counts. Beyond this, the one asked for least recently is forgotten.
RATES_MAX: Final = 256
#: The bounds of the time after which a refused node asks again. The upper bound lets a node notice
#: that those ahead of it have left the line. Guesses.
RETRY_MS_MIN: Final = 100
RETRY_MS_MAX: Final = 10_000
#: A node loses its place if it leaves its turn unused for this long. Idle workers look each second.
TURN_MS: Final = 2_000


class Verdict(IntEnum):
    """Whether the asker may claim."""

    YES = 0
    #: Another node has claimed that attempt, or has the clearance for it.
    TAKEN = 1
    #: A rate has no room for the asker yet.
    FULL = 2
    #: The question did not reach an arbiter, or no answer came in time.
    NONE = 3


@frozen
class Ruling:
    """An arbiter's decision. `FULL` names the rate by its index, and when to ask again."""

    verdict: Verdict
    rate: int = 0
    retry_ms: int = 0


@frozen
class _Clearance:
    holder: NodeKey
    attempt: int
    given: Now
    subtrees: tuple[WorknodeId, ...]


@define
class _Rate:
    #: The wall times of the clearances whose claims have arrived, ascending.
    starts_ms: deque[int] = field(factory=lambda: deque(maxlen=CLEARANCES_MAX))
    #: The waiting nodes in order, and when each is to ask again. At most `PEERS_MAX`.
    line: dict[NodeKey, int] = field(factory=dict)
    #: How many more starts the rate allowed at the last question, and since when it has allowed
    #: any, in monotonic ms.
    room: int = 0
    room_since_ms: int | None = None

    def retry_ms(
        self, asker: NodeKey, count: RateCount, open_ms: Sequence[int], now: Now
    ) -> int | None:
        """Return None if it is the turn of *asker*. Otherwise queue it, and return its wait."""
        while self.starts_ms and self.starts_ms[0] <= now.wall_ms - count.period_ms:
            self.starts_ms.popleft()
        self.room = count.starts_max - max(count.started, len(self.starts_ms)) - len(open_ms)
        self._drop_absent(now.mono_ms)
        ahead = list(self.line).index(asker) if asker in self.line else len(self.line)
        if ahead < self.room:
            return None
        turn_ms = self._turn_ms(ahead, count, open_ms, now.wall_ms)
        retry_ms = min(max(turn_ms - now.wall_ms, RETRY_MS_MIN), RETRY_MS_MAX)
        if asker in self.line or len(self.line) < PEERS_MAX:
            self.line[asker] = now.mono_ms + retry_ms
        return retry_ms

    def admit(self, asker: NodeKey) -> None:
        """Record that *asker* has taken its turn."""
        self.line.pop(asker, None)
        if self.room == 1:
            self.room_since_ms = None

    def _drop_absent(self, now_ms: int) -> None:
        # A node asks only while its own log shows room, so none is late while the rate is full.
        if self.room <= 0:
            self.room_since_ms = None
            return
        if self.room_since_ms is None:
            self.room_since_ms = now_ms
        for node, due_ms in list(self.line.items()):
            if now_ms > max(due_ms, self.room_since_ms) + TURN_MS:
                del self.line[node]

    def _turn_ms(self, ahead: int, count: RateCount, open_ms: Sequence[int], wall_ms: int) -> int:
        """Estimate the wall time at which the rate has room for a node with *ahead* before it."""
        used_ms = sorted((*self.starts_ms, *open_ms))[-count.starts_max :]
        periods, place = divmod(ahead, count.starts_max)
        free = count.starts_max - len(used_ms)
        opens_ms = wall_ms if place < free else used_ms[place - free] + count.period_ms
        return opens_ms + periods * count.period_ms


@define
class Clearances:
    """The decisions of one arbiter."""

    #: Returns the highest attempt at a task that this node's log has; 0 if it has none.
    claimed_attempt: Callable[[WorknodeId], int]
    #: By task, the oldest first.
    _open: dict[WorknodeId, _Clearance] = field(factory=dict)
    _rates: dict[WorknodeId, _Rate] = field(factory=dict)

    def decide(
        self, asker: NodeKey, task: WorknodeId, attempt: int, counts: Sequence[RateCount], now: Now
    ) -> Ruling:
        """Decide whether *asker* may claim that attempt. Cost: O(open clearances + line)."""
        self._settle(now)
        self.withdraw(asker, task)
        rates = [self._rate(count.subtree) for count in counts]
        for index, (rate, count) in enumerate(zip(rates, counts, strict=True)):
            clearances = self._open.values()
            open_ms = [it.given.wall_ms for it in clearances if count.subtree in it.subtrees]
            if (retry_ms := rate.retry_ms(asker, count, open_ms, now)) is not None:
                return Ruling(Verdict.FULL, index, retry_ms)
        if task in self._open or self.claimed_attempt(task) >= attempt:
            return Ruling(Verdict.TAKEN)
        for rate in rates:
            rate.admit(asker)
        clearance = _Clearance(asker, attempt, now, tuple(count.subtree for count in counts))
        put_newest(self._open, task, clearance, CLEARANCES_MAX)
        return Ruling(Verdict.YES)

    def withdraw(self, holder: NodeKey, task: WorknodeId) -> None:
        """Take back the clearance for *task* that *holder* has not used."""
        clearance = self._open.get(task)
        if (
            clearance
            and clearance.holder == holder
            and self.claimed_attempt(task) < clearance.attempt
        ):
            del self._open[task]

    def _rate(self, subtree: WorknodeId) -> _Rate:
        rate = self._rates.get(subtree) or _Rate()
        put_newest(self._rates, subtree, rate, RATES_MAX)
        return rate

    def _settle(self, now: Now) -> None:
        """Count the clearances whose claims have arrived as starts, and drop the lapsed ones."""
        for task, clearance in list(self._open.items()):
            if self.claimed_attempt(task) >= clearance.attempt:
                del self._open[task]
                for subtree in clearance.subtrees:
                    starts_ms = self._rate(subtree).starts_ms
                    # Claims may arrive out of order. Keep the times ascending by dating such a
                    # start later, which can only make the rate stricter.
                    starts_ms.append(
                        max(clearance.given.wall_ms, starts_ms[-1] if starts_ms else 0)
                    )
            elif now.mono_ms >= clearance.given.mono_ms + CLEARANCE_MS:
                del self._open[task]
