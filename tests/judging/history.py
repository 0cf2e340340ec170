"""A ledger with its runs and faults paired up, and the faults that can explain an event."""

from __future__ import annotations

import itertools
import math
from collections import defaultdict
from collections.abc import Iterable

from attrs import field, frozen

from tests.judging.ledger import Line
from tests.judging.programs import root_of

#: The key in a decision that concerns the swarm with all tasks.
ALL = "*"
#: After these decisions, a task may repeat its steps. A checker of its own judges a `rewind`.
FRESH_STARTS = ("reopen", "reject", "fresh", "rewind")
#: A node accepts timestamps that are this far ahead of its clock.
SKEW_S_MAX = 60
#: These faults take back writes that had already arrived.
UNDOING_FAULTS = {"restore", "clone", "revoke"}


@frozen(kw_only=True)
class Run:
    """One call of a handler. Its *outcome* is `done`, `killed`, or the class of its exception."""

    name: str
    key: str
    type: str
    host: str
    start: float
    end: float
    outcome: str
    digest: str | None
    is_threaded: bool

    @property
    def has_ended(self) -> bool:
        return self.end < math.inf


@frozen(kw_only=True)
class Fault:
    """A fault of *hosts*, or of the links between *pairs*. The kind `load` is a measured stall."""

    kind: str
    start: float
    end: float
    hosts: frozenset[str] = field(converter=frozenset)
    pairs: tuple[frozenset[str], ...] = ()
    clock_offset_s: float = 0
    #: Of the kind `revoke`: a grant has only run out.
    is_expiry: bool = False


class History:
    """`history[event]` gives the lines of one event, in the ledger's order."""

    def __init__(self, lines: Iterable[Line]) -> None:
        self._lines: dict[str, list[Line]] = defaultdict(list)
        for line in lines:
            self._lines[line["event"]].append(line)
        begin = self["begin"][0] if self["begin"] else {"t": 0}
        self._zero = begin["t"]
        #: The hub or relay through which all hosts are connected, if there is one.
        self._middle = begin.get("middle")
        #: How long a healed fault may still keep two nodes apart.
        self.aftermath_s = begin.get("aftermath_s", 20)
        #: How long a write may take to reach the other nodes without any fault.
        self.spread_s = begin.get("spread_s", 5)
        self.heartbeat_s = begin.get("heartbeat_s", 15)
        #: The first acknowledgement of each task that a user has created, with its options.
        self.tasks = {ack["key"]: ack for ack in reversed(self.acks("task"))}
        #: The runs of each task, by its key.
        self.runs = self._pair_runs()
        self.faults = self._pair_faults()
        self.stalls = self._find_stalls()

    def __getitem__(self, event: str) -> list[Line]:
        return self._lines[event]

    def of(self, key: str, event: str) -> list[Line]:
        return [line for line in self[event] if line["key"] == key]

    def run_of(self, line: Line) -> Run:
        return next(run for run in self.runs[line["key"]] if run.name == line["run"])

    def acks(self, *whats: str) -> list[Line]:
        return [ack for ack in self["ack"] if ack["what"] in whats]

    def decisions(
        self, key: str, *whats: str, since: float = -math.inf, until: float = math.inf
    ) -> list[Line]:
        """Return the acknowledged calls that people have made for one task."""
        calls = (it for it in self.acks(*whats) if it["key"] == key)
        # A call can take effect before it returns.
        return [it for it in calls if since <= it["t"] and it.get("began", it["t"]) <= until]

    def rewinds(self, key: str, *, since: float = -math.inf, until: float = math.inf) -> list[Line]:
        """Return the calls that have run a task again with its steps, as after a cancellation."""
        calls = self.decisions(key, "rewind", "reopen", since=since, until=until)
        return [it for it in calls if it["what"] == "rewind" or it.get("resumes")]

    def has_begun_afresh(self, key: str, until: float = math.inf) -> bool:
        """Whether a person has had the task, the one that has led to it, or all begin again."""
        keys = (key, root_of(key), ALL)
        return any(self.decisions(it, *FRESH_STARTS, until=until) for it in keys)

    def has_finished(self, key: str, until: float = math.inf) -> bool:
        return any(run.outcome == "done" and run.end <= until for run in self.runs.get(key, ()))

    def is_exclusive(self, key: str) -> bool:
        return any(run.type == "exclusive" for run in self.runs.get(key, ()))

    def is_forked(self, key: str) -> bool:
        """Whether a host has run the task while a fault may have hidden another host's run."""
        return any(
            earlier.host != run.host
            and self.faults_that_hide(
                {earlier.host, run.host}, min(earlier.end, run.start), run.start
            )
            for earlier, run in itertools.combinations(self.runs.get(key, ()), 2)
        )

    def must_know(self, later: Line, write: Line, margin_s: float = 0) -> bool:
        """Whether the host of the *later* line has had the *write* for *margin_s*."""
        hosts = {later["host"], write["host"]}
        faults = self.faults_of(hosts, write["t"], later["t"])
        if len(hosts) == 1:
            faults = [fault for fault in faults if fault.hosts & hosts]
        if kinds(faults) & UNDOING_FAULTS:
            return False
        return later["t"] >= self._arrival(write["t"], faults)[0] + margin_s

    def at(self, t: float) -> str:
        return f"{t - self._zero:.1f} s"

    def faults_of(self, hosts: Iterable[str], since: float, until: float) -> list[Fault]:
        """Return the faults and stalls of that time that affect *hosts*, or their connection."""
        hosts = set(hosts)
        return [it for it in self.faults_anywhere(since, until) if self.affects(it, hosts)]

    def faults_that_hide(self, hosts: Iterable[str], since: float, until: float) -> list[Fault]:
        """Return the faults for which a write made at *since* may not have arrived by *until*."""
        faults = self.faults_of(hosts, since - self.spread_s, until)
        if kinds(faults) & UNDOING_FAULTS:
            return faults
        arrival, unbroken = self._arrival(since, faults)
        return unbroken if until <= arrival + self.aftermath_s else []

    def _arrival(self, written: float, faults: list[Fault]) -> tuple[float, list[Fault]]:
        """A write arrives in the first gap between the faults. Return when, and those before it."""
        arrival = written + self.spread_s
        unbroken = []
        for fault in sorted(faults, key=lambda fault: fault.start):
            if fault.start <= arrival:
                arrival = max(arrival, fault.end + self.aftermath_s)
                unbroken.append(fault)
        return arrival, unbroken

    def faults_anywhere(self, since: float, until: float) -> list[Fault]:
        faults = self.faults + self.stalls
        return [it for it in faults if it.start <= until and since <= it.end + self.aftermath_s]

    def affects(self, fault: Fault, hosts: set[str]) -> bool:
        if fault.hosts & hosts:
            return True
        if self._middle:
            is_cut_off = any(self._middle in pair and pair & hosts for pair in fault.pairs)
            return is_cut_off or self._middle in fault.hosts
        if len(hosts) <= 2:
            return any(hosts <= pair for pair in fault.pairs)
        return any(hosts & pair for pair in fault.pairs)

    def _pair_runs(self) -> dict[str, list[Run]]:
        deaths = {death["life"]: death["t"] for death in self["died"]}
        ends = {end["run"]: end for end in self["end"]}
        runs = defaultdict(list)
        for start in self["start"]:
            killed = {"t": deaths.get(start["life"], math.inf), "outcome": "killed"}
            end = ends.get(start["run"], killed)
            run = Run(
                name=start["run"],
                key=start["key"],
                type=start["type"],
                host=start["host"],
                start=start["t"],
                end=end["t"],
                outcome=end["outcome"],
                digest=end.get("digest"),
                is_threaded=start.get("is_threaded", False),
            )
            runs[run.key].append(run)
        return runs

    def _pair_faults(self) -> list[Fault]:
        healed = {line["id"]: line["t"] for line in self["healed"]}
        faults = []
        for line in self["fault"]:
            offset_s = line.get("offset_s", 0)
            # A node's timestamps never decrease, so they stay ahead after its clock is corrected.
            ahead_s = max(0, offset_s - SKEW_S_MAX)
            fault = Fault(
                kind=line["kind"],
                start=line["t"],
                end=healed.get(line["id"], math.inf) + ahead_s,
                hosts=line["hosts"],
                pairs=tuple(map(frozenset, line["pairs"])),
                clock_offset_s=offset_s,
                is_expiry=line.get("is_expiry", False),
            )
            faults.append(fault)
        return faults

    def _find_stalls(self) -> list[Fault]:
        """Return the times for which the machine's load, and no fault, has held a program up."""
        freezes = [fault for fault in self.faults if fault.kind == "freeze"]
        return [
            Fault(
                kind="load", start=line["t"] - line["seconds"], end=line["t"], hosts=[line["host"]]
            )
            for line in self["stall"]
            if not any(
                line["host"] in freeze.hosts
                and freeze.start <= line["t"] <= freeze.end + self.aftermath_s
                for freeze in freezes
            )
        ]


def kinds(faults: Iterable[Fault]) -> set[str]:
    return {fault.kind for fault in faults}
