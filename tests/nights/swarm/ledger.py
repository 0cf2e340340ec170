"""What the handlers, the provider, the people and the network saw. Nothing here is from a node."""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from enum import StrEnum, auto
from itertools import combinations

import trio
from attrs import define, field

#: A write reaches another node once they have been in touch for this long.
SYNC_S = 3
_SAMPLE_S = 0.5


class End(StrEnum):
    """How a call of a handler ended."""

    RETURNED = auto()
    #: It raised an error of the task's own.
    RAISED = auto()
    #: It raised the provider's error: a wrong key, an outage or a rate limit.
    UNSERVED = auto()
    #: It raised `mesh.Fail`.
    REFUSED = auto()
    SNOOZED = auto()
    ASKED = auto()
    #: It was cancelled, or met `mesh.Stopped`.
    STOPPED = auto()
    #: Its process died, or its node did not answer.
    DIED = auto()


@define(eq=False)
class Span:
    began_s: float
    ended_s: float = math.inf

    def overlaps(self, began_s, ended_s):
        return self.began_s <= ended_s and began_s <= self.ended_s


@define(eq=False)
class Request:
    """
    One paid request to the provider, which costs a dollar.

    Attributes:
        spent_s: When `task.spend` had finished with it, while its process lived.
    """

    began_s: float
    spent_s: float = math.inf


@define(eq=False)
class Call(Span):
    """
    One call of a handler.

    Attributes:
        program: The `Program` that made it.
        is_superseded: The task has been started again since.
        has_rival: The task has also run on another machine that was apart.
    """

    input: object = None
    program: object = None
    attempt: int = 0
    end: End | None = None
    requests: list = field(factory=list)
    is_superseded: bool = False
    has_rival: bool = False

    @property
    def machine(self):
        return self.program.process.machine

    def __str__(self):
        return f"{self.input.name}#{self.attempt} on {self.program.process.name}"


@define(eq=False)
class Program(Span):
    """
    One process of a worker or submitter.

    Attributes:
        spec: Its `Worker` or `Batch`.
        ending_s: When it began to end: by a signal, a kill, or the loss of its node.
        running: Its calls that have not ended.
        last_end: How the latest of them ended that has met the provider.
        limited_s: When its calls have met a rate limit.
        logged: The lines of its log.
    """

    spec: object = None
    process: object = None
    ending_s: float = math.inf
    running: list = field(factory=list)
    last_end: End | None = None
    limited_s: list = field(factory=list)
    logged: list = field(factory=list)


@define(eq=False)
class Stop(Span):
    """
    A person's brake or cancellation, from before it is given until it is about to be lifted.

    Attributes:
        names: The names of the inputs that it covers.
        given_s: When the node of *machine* had acknowledged it.
    """

    kind: str = ""
    names: frozenset = frozenset()
    machine: object = None
    given_s: float = math.inf
    #: Its swarm has been cancelled since, which replaces a brake if the caller has seen that.
    may_be_replaced: bool = False


@define(eq=False)
class Wait:
    """A `map`, or one `result`, with the names of the inputs whose ends it has not yet seen."""

    program: Program
    names: set


class Ledger:
    def __init__(self, night):
        self.night = night
        #: By the name of an input: its calls, and its task's id once a program has seen that.
        self.calls, self.ids = defaultdict(list), {}
        self.programs, self.stops, self.waits = [], [], []
        #: When a person last answered each input's question, and the inputs that need no answer.
        self.answered_s, self.timing_out = {}, set()
        #: How often a person has reopened each input's task, less the runs which that has caused.
        self.reopened = Counter()
        #: For each batch whose budget has been raised, when a person began to do that.
        self.raised_s = {}
        #: The spans in which the provider could refuse a worker's requests, by the worker's name.
        self.unserved = defaultdict(list)
        #: The spans in which two machines were out of touch; for one machine, its node was down.
        self._apart = defaultdict(list)

    def all_calls(self, batch=None):
        calls = (call for calls in self.calls.values() for call in calls)
        return [call for call in calls if batch in {None, call.input.batch}]

    # -- the network ----------------------------------------------------------------------------

    async def watch_network(self):
        machines = self.night.machines
        while True:
            pairs = [{one, other} for one, other in combinations(machines, 2)]
            links = [it for it in pairs if _is_linked(*it)]
            # Of three machines, two links connect all.
            connected = pairs if len(links) > 1 else links
            for pair in pairs:
                self._note(pair, is_apart=pair not in connected)
            for machine in machines:
                self._note({machine}, is_apart=machine.host.calls is None)
            await trio.sleep(_SAMPLE_S)

    def _note(self, machines, *, is_apart):
        spans, now_s = self._apart[frozenset(machines)], self.night.clock.now()
        was_apart = bool(spans) and spans[-1].ended_s == math.inf
        if is_apart and not was_apart:
            # They must have been in touch for long enough to sync, or else it is the same span.
            is_same = spans and now_s - _SAMPLE_S <= spans[-1].ended_s
            spans.append(Span(spans.pop().began_s if is_same else now_s - _SAMPLE_S))
        elif was_apart and not is_apart:
            spans[-1].ended_s = now_s + SYNC_S
        if is_apart != was_apart and len(machines) > 1:
            names = " and ".join(sorted(it.name for it in machines))
            self.night.log("network", f"{names} are {'apart' if is_apart else 'in touch'}")

    def apart(self, one, other, began_s, ended_s):
        """Return the spans within this time in which the machines were apart, or not yet synced."""
        return [it for it in self._apart[frozenset((one, other))] if it.overlaps(began_s, ended_s)]

    def apart_from_any(self, machine, began_s, ended_s):
        others = self.night.machines
        return [span for other in others for span in self.apart(machine, other, began_s, ended_s)]

    def has_reached(self, source, target, written_s):
        """Whether what was written on *source* at that time must have reached *target* by now."""
        now_s = self.night.clock.now()
        if source is target:
            return written_s <= now_s
        spans = self.apart(source, target, written_s, written_s + SYNC_S)
        return max((written_s + SYNC_S, *(it.ended_s for it in spans))) <= now_s

    # -- the provider ---------------------------------------------------------------------------

    def is_served(self, worker, began_s, ended_s):
        """Whether the provider would have answered a worker's requests throughout this time."""
        return not any(it.overlaps(began_s, ended_s) for it in self.unserved[worker.name])

    def charged(self, batch, by_s=math.inf):
        """Return the dollars that the provider has charged for a batch."""
        return sum(it.began_s <= by_s for call in self.all_calls(batch) for it in call.requests)

    def spent_as_known(self, batch, machine):
        """Return the dollars of a batch whose `spend` must have reached a machine."""
        return sum(
            self.has_reached(call.machine, machine, request.spent_s)
            for call in self.all_calls(batch)
            for request in call.requests
        )


def _is_linked(one, other):
    return one.host.is_linked(other.host)
