"""
`python -m tests.bench.large_batch`: the swarm guide's first program, with 5,000 calls and faults.

A submitter and three permanent members of 20 jobs each run in network namespaces, so this needs
root. The handler is the guide's. A mock model logs each call as it begins, and answers after a
second; all figures come from that log. The phases are:

1. No limit is in reach, which shows how many jobs are busy with slow calls and with quick ones.
2. A rate is set.
3. One worker is cut off, and both sides run into a hard budget. They meet, and it is raised.
4. A worker and then the submitter are killed, and started again.

It fails if a result is wrong or missing, or if it exceeds a bound of the manual on budgets.
"""

from __future__ import annotations

import json
import re
import subprocess
import sys
import tempfile
import time
from bisect import bisect_left
from collections import Counter
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, NamedTuple

import mesh
from mesh.core.limits import BEAT_MS
from tests.acceptance.netns import Lan, skip_reason
from tests.bench.commands import REPOSITORY

INPUTS, JOBS, CALL_S, CALL_USD = 5_000, 20, 1.0, 0.001
RATE_STARTS, RATE_S, BUDGET_CALLS = 200, 10, 3_200
#: The first inputs take longer, so that two cores can keep all jobs busy.
SLOW_INPUTS, SLOW_S = 360, 10.0
WORKERS: Final = ("a", "b", "c")
_MODEL: Final = f"""
import asyncio, dataclasses, sys, time

REVIEWS = [dict(text=f"review {{n}}") for n in range({INPUTS})]

@dataclasses.dataclass
class Label:
    text: str
    score: float

async def classify(text):
    number = int(text.split()[1])
    with open("calls", "a") as log:
        log.write(f"{{time.time()}} {{sys.argv[1]}} {{number}}\\n")
    await asyncio.sleep({SLOW_S} if number < {SLOW_INPUTS} else {CALL_S})
    return Label(text + "\\nis read", number / 7), {CALL_USD}
"""
_SUBMITTER: Final = """
import json, pathlib, time, mesh
from model import REVIEWS

with mesh.init(home="hub") as m, open("results", "w") as results:
    reviews = m.create("Reviews", kind="swarm", key="reviews")
    pathlib.Path("ticket").write_text(m.invite(reusable=True))
    while not pathlib.Path("go").exists():
        time.sleep(0.1)
    for done in m.map(REVIEWS, under=reviews, key="march"):
        print(json.dumps([done.index, done.result]), file=results)
"""
_WORKER: Final = f"""
import pathlib, sys, mesh
from labels import label

name = sys.argv[1]
with mesh.join(pathlib.Path("ticket").read_text(), home=name, name=name) as m:
    pathlib.Path(name + ".joined").touch()
    m.serve(label, under="/Reviews", jobs={JOBS})
"""


class Call(NamedTuple):
    at_s: float
    worker: str
    number: int


class Trial:
    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder, self.stack = folder, stack
        stack.callback((lan := Lan(folder)).clean)
        self.hosts = {host.name: host for host in lan.build(("hub", *WORKERS))}
        self.processes: dict[str, subprocess.Popen[bytes]] = {}
        self.marks_s: dict[str, float] = {}
        guide = (REPOSITORY / "docs/start/python-swarm.md").read_text()
        [labels] = re.findall(r"```python\n(# labels\.py\n.*?)```", guide, re.DOTALL)
        for name, text in (("labels.py", labels), ("model.py", _MODEL), ("calls", "")):
            (folder / name).write_text(text)

    def start(self, name: str) -> None:
        code = _SUBMITTER if name == "hub" else _WORKER
        command = [*self.hosts[name].prefix, sys.executable, "-c", code, name]
        self.processes[name] = self.stack.enter_context(subprocess.Popen(command, cwd=self.folder))
        self.stack.callback(self.processes[name].kill)

    def ask(self, operation: str, **arguments: Any) -> None:
        with mesh.connect(home=self.folder / "hub") as m:
            m.ask(operation, node="/Reviews", **arguments)

    def calls(self, since: str = "", until: str = "") -> list[Call]:
        """Return the mock's calls between two marks, in order."""
        rows = map(str.split, (self.folder / "calls").read_text().split("\n")[:-1])
        calls = sorted(Call(float(at), worker, int(number)) for at, worker, number in rows)
        first_s, last_s = self.marks_s.get(since, 0), self.marks_s.get(until, time.time())
        return [call for call in calls if first_s <= call.at_s < last_s]

    def wait(self, mark: str, is_reached: Callable[[], object]) -> None:
        deadline_s = time.monotonic() + 300
        while not is_reached():
            assert time.monotonic() < deadline_s, f"stuck before: {mark}"
            assert not any(process.poll() for process in self.processes.values())
            time.sleep(0.5)
        self.marks_s[mark] = time.time()
        print(f"{time.strftime('%X')} {len(self.calls()):5} calls: {mark}", flush=True)

    def wait_for_calls(self, mark: str, count: int) -> None:
        self.wait(mark, lambda: len(self.calls()) >= count)

    def wait_for_silence(self, mark: str) -> None:
        began_s = time.time()
        self.wait(mark, lambda: time.time() > max(began_s, self.calls()[-1].at_s) + 2.5 * RATE_S)

    def run(self) -> None:
        self.start("hub")
        self.wait("founded", (self.folder / "ticket").exists)
        self.ask("budget_set", cost=BUDGET_CALLS * CALL_USD, hard=True)
        for name in WORKERS:
            self.start(name)
        self.wait("joined", lambda: len([*self.folder.glob("*.joined")]) == len(WORKERS))
        (self.folder / "go").touch()
        self.wait_for_calls("warm", 100)
        self.wait_for_calls("slow", SLOW_INPUTS - 20)
        self.wait_for_calls("quick", SLOW_INPUTS + 200)
        self.wait_for_calls("rate", 1_200)
        self.ask("budget_rate", rate=f"{RATE_STARTS}/{RATE_S}s")
        self.wait_for_calls("cut", 2_200)
        self.hosts["c"].drop()
        self.wait_for_silence("healed")
        self.hosts["c"].pass_all()
        self.wait_for_silence("raised")
        self.ask("budget_set", cost=100)
        for name in ("a", "hub"):
            self.wait_for_calls(f"{name} killed", len(self.calls()) + 500)
            self.processes[name].kill()
            self.processes[name].wait()
            self.start(name)
        self.wait("finished", lambda: self.processes["hub"].poll() == 0)

    def jobs_busy(self, since: str, until: str) -> float:
        """Return the mean number of calls in progress between two marks."""
        first_s, last_s, busy_s = self.marks_s[since], self.marks_s[until], 0.0
        for call in self.calls(until=until):
            end_s = call.at_s + (SLOW_S if call.number < SLOW_INPUTS else CALL_S)
            busy_s += max(0, min(end_s, last_s) - max(call.at_s, first_s))
        return busy_s / (last_s - first_s)

    def judge(self) -> None:
        results = sorted(map(json.loads, (self.folder / "results").read_text().splitlines()))
        expected = [[n, {"text": f"review {n}\nis read", "score": n / 7}] for n in range(INPUTS)]
        assert results == expected
        connected = max(busiest(self.calls("rate", "cut")), busiest(self.calls("raised")))
        apart, billed = self.calls("cut", "healed"), len(self.calls(until="raised"))
        sides = [busiest([it for it in apart if it.worker in side]) for side in ("ab", "c")]
        print(f"right results: {len(results)}, from {len(self.calls())} calls")
        print(f"jobs busy with calls of {SLOW_S:g} s: {self.jobs_busy('warm', 'slow'):.1f}")
        print(f"jobs busy with calls of {CALL_S:g} s: {self.jobs_busy('quick', 'rate'):.1f}")
        print(f"run twice before the cut: {repeated(self.calls(until='cut'))}")
        print(f"run twice while apart: {repeated(apart)}")
        print(f"run twice around the kills: {repeated(self.calls('raised'))}")
        print(f"most calls in {RATE_S} s, of {RATE_STARTS}: {connected} connected, {sides} apart")
        print(f"calls billed below a budget for {BUDGET_CALLS}: {billed}")
        jobs = JOBS * len(WORKERS)
        assert max(connected, *sides) <= RATE_STARTS + len(WORKERS) - 1 + jobs
        assert billed <= BUDGET_CALLS + jobs * 2 * BEAT_MS / 1_000 / CALL_S


def busiest(calls: list[Call]) -> int:
    """Return the most calls within one period of the rate."""
    times_s = [call.at_s for call in calls]
    return max((bisect_left(times_s, at + RATE_S) - n for n, at in enumerate(times_s)), default=0)


def repeated(calls: list[Call]) -> str:
    runs = Counter(call.number for call in calls)
    return f"{sum(count > 1 for count in runs.values())} of {len(runs)}"


def main() -> None:
    if reason := skip_reason():
        sys.exit(reason)
    with tempfile.TemporaryDirectory(prefix="batch-") as folder, ExitStack() as stack:
        trial = Trial(Path(folder), stack)
        trial.run()
        trial.judge()


if __name__ == "__main__":
    main()
