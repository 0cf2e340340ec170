"""A ledger with its runs and faults paired up, and the faults that can explain an event."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterable

from attrs import field, frozen

from tests.soak.ledger import Line

#: How long a healed fault may still keep two nodes apart.
AFTERMATH_S = 20
#: How long a write may take to reach the other nodes without any fault.
SPREAD_S = 5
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
        #: The runs of each task, by its key.
        self.runs = self._pair_runs()
        self.faults = self._pair_faults()
        self.stalls = self._find_stalls()

    def __getitem__(self, event: str) -> list[Line]:
        return self._lines[event]

    def acks(self, what: str) -> list[Line]:
        return [ack for ack in self["ack"] if ack["what"] == what]

    def at(self, t: float) -> str:
        return f"{t - self._zero:.0f} s"

    def faults_of(self, hosts: Iterable[str], since: float, until: float) -> list[Fault]:
        """Return the faults and stalls of that time that affect *hosts*, or their connection."""
        hosts = set(hosts)
        return [
            fault
            for fault in self.faults + self.stalls
            if fault.start <= until
            and since <= fault.end + AFTERMATH_S
            and self._affects(fault, hosts)
        ]

    def faults_that_hide(self, hosts: Iterable[str], since: float, until: float) -> list[Fault]:
        """Return the faults for which a write made at *since* may not have arrived by *until*."""
        faults = self.faults_of(hosts, since - SPREAD_S, until)
        if kinds(faults) & UNDOING_FAULTS:
            return faults
        # The write arrives in the first gap between the faults.
        hidden_until = since + SPREAD_S
        unbroken = []
        for fault in sorted(faults, key=lambda fault: fault.start):
            if fault.start <= hidden_until:
                hidden_until = max(hidden_until, fault.end + AFTERMATH_S)
                unbroken.append(fault)
        return unbroken if until <= hidden_until + AFTERMATH_S else []

    def _affects(self, fault: Fault, hosts: set[str]) -> bool:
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
                and freeze.start <= line["t"] <= freeze.end + AFTERMATH_S
                for freeze in freezes
            )
        ]


def kinds(faults: Iterable[Fault]) -> set[str]:
    return {fault.kind for fault in faults}
