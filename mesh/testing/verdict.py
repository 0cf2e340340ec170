"""What a cluster's faults have done to its tasks."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from itertools import takewhile
from pathlib import Path
from typing import Final

from crdt.classes import field, frozen
from mesh.core.durations import span
from mesh.features.reporting.finished.repeat_advice import (
    DECLARE_ONCE,
    DESPITE_MAJORITY,
    DESPITE_SHARE,
    DESPITE_SHARE_BY_REGION,
    GIVE_KEY,
)
from mesh.testing.picture import Picture, draw
from mesh.testing.records import Call, Cause, Fault, HandlerRun, Wait
from mesh.testing.virtual.turns import patiently

#: The key of a task's last end in `Verdict.differed`, beside the names of nodes.
FINALLY: Final = "finally"
#: How many cases of each kind the text shows.
SHOWN_MAX: Final = 3
_EXCERPT_CHARACTERS: Final = 80


_ADVICE: Final = {
    Cause.PARTITION: (
        "on both sides of a partition: set when_apart=share on the swarm, so that each side "
        "starts only its own tasks, and also share_by=region if tasks belong to regions"
    ),
    Cause.PARTITION_WITH_SHARE: DESPITE_SHARE,
    Cause.PARTITION_WITH_SHARE_BY_REGION: DESPITE_SHARE_BY_REGION,
    Cause.PARTITION_WITH_MAJORITY: DESPITE_MAJORITY,
    Cause.KILL: f"after a kill: {GIVE_KEY}; or, so that a person decides, {DECLARE_ONCE}",
    Cause.INTERRUPTION: (
        f"after a budget, the brake or the end of a grace had cut the step off: {GIVE_KEY}"
    ),
    Cause.OTHER: f"after a run had lost its claim, or its task was reopened: {GIVE_KEY}",
}


@frozen(kw_only=True, repr=False)
class Verdict:
    """
    What `Cluster.verdict` returns. A task is named by its path, and if need be its short id.

    Attributes:
        repeated: By task and step, the calls of each step that ran more than once.
        differed: For each task that a node saw end otherwise than it finally did, the ends by node.
        flagged: The flags that `mesh report` gives each of the latest 1,000 done tasks, in words.
        waited: The longest wait of each task that has waited for two heartbeats, longest first.
        unfinished: The stage of each task that is not done, and the error of a failed one.
        left_held: What a killed program may still hold, if a handler has met a lock or a port.
        real_s: For how long the clock ran at real speed. Unless that is 0, a run may not repeat.
        real_causes: The same by what the clock has waited for; empty in real time.
        calls: All calls, in the order of time.
    """

    repeated: dict[tuple[str, str], list[Call]]
    differed: dict[str, dict[str, str]]
    flagged: dict[str, list[str]] = field(factory=dict)
    waited: dict[str, Wait]
    unfinished: dict[str, str]
    left_held: list[str] = field(factory=list)
    real_s: float
    real_causes: dict[str, float] = field(factory=dict)
    calls: list[Call]
    runs: list[HandlerRun]
    faults: list[Fault]
    nodes: list[str]
    elapsed_s: float

    def __str__(self) -> str:
        tasks = _counted(len({it.task for it in self.runs}), "task")
        lines = [f"{tasks} ran in {time_text(self.elapsed_s)}"]
        lines += _section("step", "ran more than once", self._repeat_lines())
        lines += self._advice()
        ends = (f"{task}: {_ends_text(it)}" for task, it in self.differed.items())
        lines += _section("task", "ended differently", ends)
        if self.flagged:
            flags = (f"{task}: {'; '.join(it)}" for task, it in self.flagged.items())
            lines += _section("task", "got a flag in the report", flags)
        waits = (
            f"{task}: {time_text(it.seconds)} from {time_text(it.began_s)}; {it.reason}"
            for task, it in self.waited.items()
        )
        lines += _section("task", "waited long", waits)
        stages = (f"{task}: {_one_line(stage):.120}" for task, stage in self.unfinished.items())
        lines += _section("task", "did not get done", stages)
        lines += self.left_held
        if self.real_causes:
            cause = max(self.real_causes, key=self.real_causes.__getitem__)
            lines.append(
                f"{self.real_s:.2f} s passed at real speed, so the seed may not repeat this run; "
                f"the clock waited longest for {cause}"
            )
        return "\n".join(lines)

    __repr__ = __str__

    def save(self, folder: Path | str) -> Path:
        """Write `verdict.txt`, and the picture as `verdict.svg` and `.png`; return the SVG."""
        first, *headings = (it for it in str(self).splitlines() if not it.startswith(" "))
        title = f"{first}: {', '.join(headings[:4])}"
        picture = Picture(title, self.nodes, self.faults, self.runs, self.calls, self.elapsed_s)
        with patiently():
            drawn = draw(picture, Path(folder))
            drawn.with_suffix(".txt").write_text(f"{self}\n", encoding="utf-8")
        return drawn

    def _repeat_lines(self) -> Iterable[str]:
        """Yield the first case of each step first, so that a rare step is shown too."""
        firsts = {step: task for task, step in reversed(self.repeated)}
        cases = sorted(self.repeated.items(), key=lambda it: firsts[it[0][1]] != it[0][0])
        for (task, step), calls in cases:
            places = ", ".join(f"on {it.node} at {time_text(it.at_s)}" for it in calls)
            yield f"{task}, {step}: {places}"

    def _advice(self) -> list[str]:
        if not self.repeated:
            return []
        steps = Counter(step for _, step in self.repeated)
        by_step = ", ".join(f"{count} × {step}" for step, count in steps.most_common(2 * SHOWN_MAX))
        causes = Counter(
            cause
            for calls in self.repeated.values()
            for cause in dict.fromkeys(it.cause for it in calls if it.cause)
        )
        return [
            f"  by step: {by_step}{', …' if len(steps) > 2 * SHOWN_MAX else ''}",
            *(f"  {count} {_ADVICE[cause]}" for cause, count in causes.most_common()),
        ]


def _section(noun: str, predicate: str, cases: Iterable[str]) -> list[str]:
    found = list(cases)
    more = [f"… and {len(found) - SHOWN_MAX} more"] if len(found) > SHOWN_MAX else []
    heading = f"{_counted(len(found), noun)} {predicate}"
    return [heading, *(f"  {it}" for it in (*found[:SHOWN_MAX], *more))]


def _ends_text(ends: dict[str, str]) -> str:
    nodes_by_end: dict[str, list[str]] = {}
    for node, end in ends.items():
        if node != FINALLY:
            nodes_by_end.setdefault(end, []).append(node)
    columns = zip(*ends.values(), strict=False)
    shared = sum(1 for _ in takewhile(lambda column: len(set(column)) == 1, columns))
    parts = [f"{_excerpt(end, shared)} on {', '.join(it)}" for end, it in nodes_by_end.items()]
    return "; ".join([*parts, f"finally {_excerpt(ends[FINALLY], shared)}"])


def _excerpt(end: str, shared: int) -> str:
    """Return a line that shows how *end* goes on after the characters that all ends share."""
    start = shared - _EXCERPT_CHARACTERS // 4
    if shared > _EXCERPT_CHARACTERS * 3 // 4:
        end = f"{end.partition(':')[0]}: …{end[start:]}"
    return _one_line(end[:_EXCERPT_CHARACTERS])


def _one_line(text: str) -> str:
    return " ".join(text.splitlines())


def _counted(count: int, noun: str) -> str:
    return f"{count} {noun}{'' if count == 1 else 's'}"


def time_text(seconds: float) -> str:
    """Return a time in its two largest units, such as `10m 30s`."""
    return " ".join(span(round(seconds)).split()[:2])
