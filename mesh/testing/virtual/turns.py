"""
The virtual clock, and the threads that take turns.

A thread keeps its turn until it waits. It then names an *attempt*, which never blocks, and a
deadline. The turn goes to a thread whose attempt succeeds. If there is none, the clock jumps to the
first deadline. While a thread is *away*, or the outside owes an answer, the clock does not jump.
"""

from __future__ import annotations

import _thread
import math
import select
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from random import Random
from types import SimpleNamespace
from typing import Any, Final, NamedTuple

#: The real clock, sleep and lock. They are in a namespace, since `patches` would replace them if
#: they were globals of this module.
REAL: Final = SimpleNamespace(
    monotonic=time.monotonic, sleep=time.sleep, lock=_thread.allocate_lock
)
#: Every run begins on Monday, 2025-01-06, at 00:00 UTC. Files keep their real times, and after a
#: start in the future the node would delete new files as old ones.
EPOCH_US: Final = 1_736_121_600 * 10**6
#: A thread that computes or blocks for this long in real time loses its turn. A guess.
PATIENCE_S: Final = 1.0
#: The same for the mesh's own code, which has no busy loops, but may meet a slow disk. A guess.
_OWN_PATIENCE_S: Final = 30.0
#: The monotonic clock at the start. Some code takes 0 for "never".
_START_US: Final = 1_000 * 10**6
#: A thread that could go on at once lets the others run after this many waits. A guess.
_STREAK_MAX: Final = 64
#: How long the kernel may take to deliver over loopback TCP, which is not at once on macOS.
_DELIVERY_S: Final = 0.002
#: How often a thread that outlives the simulation repeats the attempt of its last wait.
_AFTERWARDS_POLL_S: Final = 0.02


class ProgramEnded(SystemExit):
    """Raised in the waits of a killed program as the simulation ends, to free what it holds."""


class Group:
    """The threads of a program. Once killed, they get no turn, so not even a `finally` runs."""

    is_killed = False
    is_unwinding = False


#: The program that the calling code belongs to. A thread inherits it from the one that starts it.
GROUP: Final[ContextVar[Group | None]] = ContextVar("mesh program", default=None)


class Alarm(NamedTuple):
    """A program's sleep until the wall time *end_ns*. *ring* makes it read the clock again."""

    group: Group
    end_ns: int
    ring: Callable[[], object]


class Member:
    """
    A thread that takes turns.

    Attributes:
        gate: Is released to give the thread its turn.
        lag_us: For how long it was frozen. Its monotonic clock omits that, so that no timer of a
            killed program fires while it is unwound.
        descriptor: While it waits in an event loop: what is readable if the attempt would succeed.
        is_event_loop: It has waited in `select` or the like.
        errand: What it is to call while it is frozen, once its gate is released.
    """

    def __init__(self, turns: Turns, group: Group | None, patience_s: float = PATIENCE_S) -> None:
        self.turns = turns
        self.group = group
        self.patience_s = patience_s
        self.ident = 0
        self.gate = REAL.lock()
        self.gate.acquire()
        self.attempt: Callable[[], Any] = lambda: True
        self.descriptor: int | None = None
        self.deadline_us: float = math.inf
        self.result: Any = None
        self.error: BaseException | None = None
        self.streak = 0
        self.frozen_us = 0
        self.lag_us = 0
        self.is_event_loop = False
        self.has_left = False
        self.errand: Callable[[], object] | None = None

    def try_again(self) -> bool:
        """Make the attempt, on any thread, and return whether the wait is over."""
        try:
            self.result = self.attempt()
        except Exception as error:  # noqa: BLE001 - its own thread raises it
            self.error = error
            return True
        return bool(self.result)


#: The threads of the running simulation, by `get_ident`.
MEMBERS: Final[dict[int, Member]] = {}


class Turns:
    """
    One simulation, whose first member is the calling thread.

    Attributes:
        now_us: The monotonic clock.
        free: Frees what a killed program holds outside of Python, as the system would.
        shared: What each program has in place of a process-wide object. `closing` closes those.
        real_s: For how long the clock has run at real speed, by cause.
        waits: How many waits have begun.
        alarms: The sleeps that a leap shortens; see `sleeps`.
        has_bytes_in_flight: A member has sent something over loopback TCP since the last jump.
    """

    def __init__(
        self,
        seed: int,
        awaited: Callable[[], str],
        free: Callable[[Group], None],
        *,
        is_from_now: bool,
    ) -> None:
        """*awaited* says what the outside owes; an empty text if nothing."""
        self.free = free
        self.now_us = math.ceil(REAL.monotonic() * 1e6) if is_from_now else _START_US
        self.real_s: dict[str, float] = defaultdict(float)
        self.waits = 0
        self.alarms: list[Alarm] = []
        self.shared: dict[tuple[Group | None, object], Any] = {}
        self.closing = ExitStack()
        self.has_bytes_in_flight = False
        self.is_over = False
        self.holder: Member | None = Member(self, None)
        self._wall_offset_us = (time.time_ns() // 1_000 if is_from_now else EPOCH_US) - self.now_us
        self._awaited = awaited
        self._random = Random(f"turns {seed}")  # noqa: S311 - for the order of threads
        self._seed = seed
        self._entropy: dict[str, Random] = {}
        self._mutex = REAL.lock()
        self._waiting: list[Member] = []
        self._frozen: list[Member] = []
        #: Asks about all event loops in one system call.
        self._loops = select.poll()
        #: The threads that run without a turn, each with the reason.
        self._away: dict[Member, str] = {}
        self._register(self.holder)

    def wall_ns(self) -> int:
        return (self.now_us + self._wall_offset_us) * 1_000

    def entropy(self, consumer: str) -> Random:
        """Return the source of `os.urandom` for a package; *consumer* is empty for the mesh."""
        if consumer not in self._entropy:
            self._entropy[consumer] = Random(f"urandom {self._seed}{consumer}")  # noqa: S311 - it must repeat
        return self._entropy[consumer]

    def leap(self, seconds: float) -> None:
        """Set the wall clock forward, but not the monotonic clock, and ring the alarms."""
        self._wall_offset_us += max(0, math.ceil(seconds * 1e6))
        for alarm in self._live_alarms():
            alarm.ring()

    def next_alarm_s(self) -> float:
        """Return the time until the first sleep of a program ends; infinite if none sleeps."""
        end_ns = min((alarm.end_ns for alarm in self._live_alarms()), default=math.inf)
        return (end_ns - self.wall_ns()) / 1e9

    def _live_alarms(self) -> list[Alarm]:
        return [alarm for alarm in self.alarms.copy() if not alarm.group.is_killed]

    # -- the members ----------------------------------------------------------------------------

    def wait(
        self,
        me: Member,
        attempt: Callable[[], Any],
        timeout_s: float | None,
        descriptor: int | None = None,
    ) -> Any:
        """
        Return the first true result of *attempt*, or a false one after *timeout_s*.

        With the *descriptor* of an epoll or kqueue, the attempt must return a list.
        """
        with self._mutex:
            self.waits += 1
            # Each wait takes time, so that a loop around `sleep(0)` cannot stop the clock.
            self.now_us += 1
            me.streak += 1
            if self.holder is me and me.streak < _STREAK_MAX:
                result = attempt()
                if result or (timeout_s is not None and timeout_s <= 0):
                    return result
            me.streak = 0
            me.attempt = attempt
            me.descriptor = descriptor
            if descriptor is not None:
                me.result = []
                self._loops.register(descriptor, select.POLLIN)
            is_endless = timeout_s is None or timeout_s == math.inf
            me.deadline_us = math.inf if is_endless else self.now_us + round((timeout_s or 0) * 1e6)
            if self.is_over:
                me.result = None
                me.gate.release()
            elif me.group is not None and me.group.is_killed:
                self._freeze(me)
            else:
                self._waiting.append(me)
            self._give_up(me)
        self._await_turn(me)
        return me.result

    def _await_turn(self, me: Member) -> None:
        try:
            me.gate.acquire()
            while (errand := me.errand) is not None:
                me.errand = None
                errand()
                me.gate.acquire()
        except BaseException:  # Ctrl-C, or a test's time limit.
            with self._mutex:
                if me in self._waiting:
                    self._waiting.remove(me)
                    self._away[me] = "an interrupted thread"
                me.gate.acquire(False)
            raise
        while self.is_over and not (me.result or me.error or me.try_again()):
            if me.deadline_us <= self.now_us:
                break
            REAL.sleep(_AFTERWARDS_POLL_S)
            me.deadline_us -= _AFTERWARDS_POLL_S * 1e6
        if (error := me.error) is not None:
            me.error = None
            raise error

    def admit(self, member: Member) -> None:
        """Let a thread that has just been started wait for its first turn, in `arrive`."""
        with self._mutex:
            if self.is_over:
                member.gate.release()
            else:
                self._waiting.append(member)

    def arrive(self, me: Member) -> None:
        self._await_turn(me)
        with self._mutex:
            if not self.is_over:
                self._register(me)

    def leave(self, me: Member) -> None:
        with self._mutex:
            me.has_left = True
            if MEMBERS.get(me.ident) is me:
                del MEMBERS[me.ident]
            self._give_up(me)

    def _register(self, me: Member) -> None:
        me.ident = _thread.get_ident()
        MEMBERS[me.ident] = me

    # -- the end of a program, and of all -------------------------------------------------------

    def kill(self, group: Group) -> None:
        with self._mutex:
            group.is_killed = True
            for member in [it for it in self._waiting if it.group is group]:
                self._waiting.remove(member)
                self._freeze(member)

    def _freeze(self, member: Member) -> None:
        member.frozen_us = self.now_us
        self._frozen.append(member)

    def call_in_frozen(self, member: Member, function: Callable[[], object]) -> None:
        """Call *function* on the thread of *member* if that is frozen, and else on this one."""
        if member not in self._frozen:
            function()
            return
        done = REAL.lock()
        done.acquire()

        def errand() -> None:
            try:
                function()
            finally:
                done.release()

        member.errand = errand
        member.gate.release()
        done.acquire()

    def thaw(self) -> list[Member]:
        """Raise ProgramEnded in the wait of each killed thread, and return those threads."""
        with self._mutex:
            thawed = self._frozen
            self._frozen = []
            for member in thawed:
                assert member.group is not None
                member.group.is_killed = False
                member.group.is_unwinding = True
                member.lag_us += self.now_us - member.frozen_us
            self._waiting += thawed
        self.interrupt(thawed)
        return thawed

    def interrupt(self, members: list[Member]) -> None:
        """Raise ProgramEnded in those of *members* that are waiting."""
        with self._mutex:
            for member in members:
                if member in self._waiting:
                    member.error = ProgramEnded()
                    member.attempt = lambda: True
                    member.descriptor = None

    def have_programs_left(self) -> bool:
        """Whether all threads of programs have ended. It is an attempt, so it takes no lock."""
        return all(it.group is None for it in (*self._waiting, *self._away))

    def close(self) -> None:
        """End the simulation. Only the threads that belong to no program go on, in real time."""
        with self._mutex:
            self.is_over = True
            MEMBERS.clear()
            for member in self._waiting:
                if member.group is None:
                    member.result = None
                    member.gate.release()
            self._waiting = []

    # -- passing the turn -----------------------------------------------------------------------

    def _give_up(self, me: Member) -> None:
        self._away.pop(me, None)
        if self.holder is me or self.holder is None:
            self._pass_on()

    def _pass_on(self) -> None:
        self.holder = None
        if self.is_over or not self._waiting:
            return
        # Decide this before the attempts. Otherwise an answer from outside could arrive just after
        # them, and the clock would jump although that answer is unread.
        may_jump = not (self._why_away() or self._awaited())
        chosen = self._first_ready()
        if chosen is None and self.has_bytes_in_flight:
            self.has_bytes_in_flight = False
            REAL.sleep(_DELIVERY_S)
            chosen = self._first_ready()
        if chosen is None:
            chosen = min(self._waiting, key=_deadline_of)
            if not may_jump or chosen.deadline_us == math.inf:
                return
            self.now_us = int(chosen.deadline_us)
        self._waiting.remove(chosen)
        self.holder = chosen
        chosen.gate.release()

    def _first_ready(self) -> Member | None:
        waiting = self._waiting
        now_us = self.now_us
        first = int(self._random.random() * len(waiting))
        readable = dict(self._loops.poll(0))
        if readable:
            # A descriptor stays registered after its wait, and may have been closed since.
            for descriptor in readable.keys() - {it.descriptor for it in waiting}:
                self._loops.unregister(descriptor)
        for member in waiting[first:] + waiting[:first]:
            may_succeed = member.descriptor is None or member.descriptor in readable
            if (may_succeed and member.try_again()) or member.deadline_us <= now_us:
                return member
        return None

    # -- real speed, for the watchdog -----------------------------------------------------------

    @property
    def is_at_real_speed(self) -> bool:
        return self.holder is None or bool(self._why_away())

    def _why_away(self) -> str:
        """Say which thread runs without a turn. The clock does not wait for a killed one."""
        for member, why in self._away.copy().items():
            if member.group is None or not member.group.is_killed:
                return why
        return ""

    def take_turn(self, waits: int, why: str) -> None:
        """Let the others run beside the turn's holder, unless it has waited since *waits*."""
        with self._mutex:
            if self.holder is not None and self.waits == waits:
                self._away[self.holder] = why
                self.holder = None

    def follow_real_time(self, seconds: float) -> None:
        """Move the clock by *seconds*, if it cannot jump."""
        with self._mutex:
            if self.is_over or not self.is_at_real_speed:
                return
            cause = self._why_away() or self._awaited()
            self.now_us += round(seconds * 1e6)
            self.real_s[cause or "something outside the block"] += seconds
            if self.holder is None:
                self._pass_on()


def _deadline_of(member: Member) -> float:
    return member.deadline_us


@contextmanager
def patiently() -> Iterator[None]:
    """
    Let the calling thread keep its turn for longer during the block.

    The threads that it starts in the block may do so for their whole life.
    """
    me = MEMBERS.get(_thread.get_ident())
    if me is None:
        yield
        return
    before_s = me.patience_s
    me.patience_s = _OWN_PATIENCE_S
    try:
        yield
    finally:
        me.patience_s = before_s
        if before_s < _OWN_PATIENCE_S:
            # The time that this turn has taken must not count against the shorter patience.
            me.turns.waits += 1
