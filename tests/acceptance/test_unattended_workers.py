"""
Faults on three hosts, checked against a ledger that the commands keep themselves.

The faults are killed and terminated workers, killed nodes, partitions and a full disk. One worker
is broken throughout. The test also plays the person who decides about interrupted exclusive tasks.
"""

from __future__ import annotations

import os
import random
import signal
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from attrs import define, field

from mesh.observe.processes import has_variable
from tests.acceptance import netns
from tests.acceptance.conftest import Networks
from tests.acceptance.joining import form_mesh
from tests.acceptance.machine import REPOSITORY, CallFailed, wait_equal
from tests.acceptance.netns import Host
from tests.tiers import SEED
from tests.waiting import wait_until

pytestmark = [pytest.mark.netns, pytest.mark.slow(shares=2)]

TASKS_PER_ROUND = 8
#: A worker that is ended this soon after a command may not have stored the result yet.
UNSTORED_S = 1.5
#: It leaves a detached child behind, and answers SIGTERM with a partial result and exit code 0.
COMMAND = """
run="$MESH_TASK_ID $MESH_TASK_ATTEMPT $HOST"
note() { echo "$1 $run $2 $(date +%s.%N)" >> "$LEDGER"; }
trap 'note term $$; echo half; exit 0' TERM
setsid sleep 900 &
note start $!
sleep $((3 + $$ % 6)) & wait $!
note end $$
echo "whole $run"
"""
BROKEN = "echo 'Invalid API key' >&2; exit 1"


class Line(NamedTuple):
    """A line of the ledger. The `pid` of a start is that of the detached child."""

    event: str
    task: str
    attempt: str
    host: str
    pid: str
    at: str

    @property
    def result(self) -> str:
        return f"whole {self.task} {self.attempt} {self.host}"


@define
class Soak:
    """The hosts, their workers, and what the test has done to them."""

    hosts: list[Host]
    folder: Path
    random: random.Random
    workers: dict[tuple[Host, str], subprocess.Popen[bytes]] = field(factory=dict)
    #: Each task, and whether it is exclusive.
    tasks: dict[str, bool] = field(factory=dict)
    reruns_allowed: Counter[str] = field(factory=Counter)
    kills: list[tuple[str, float]] = field(factory=list)
    faults: Counter[str] = field(factory=Counter)

    def ledger(self, event: str) -> list[Line]:
        lines = (self.folder / "ledger").read_text().splitlines()
        return [Line(*line.split()) for line in lines if line.startswith(event)]

    def orphans(self, host: Host) -> list[Line]:
        marker = f"LEDGER={self.folder / 'ledger'}"
        starts = (line for line in self.ledger("start") if line.host == host.name)
        return [line for line in starts if has_variable(int(line.pid), marker)]

    def start_worker(self, host: Host, script: str = COMMAND) -> None:
        arguments = ("work", "--jobs", "2", "--", "sh", "-c", script)
        name = f"{host.name}{'-broken' if script is BROKEN else ''}.out"
        with (self.folder / name).open("a") as output:
            self.workers[host, script] = subprocess.Popen(
                [*host.prefix, sys.executable, "-m", "cli", *arguments],
                cwd=REPOSITORY,
                env=host._environment({"HOST": host.name, "LEDGER": str(self.folder / "ledger")}),
                stdout=output,
                stderr=output,
            )

    def check_workers(self) -> None:
        gone = {key[0]: code for key, w in self.workers.items() if (code := w.poll()) is not None}
        assert not gone, "a worker has quit by itself"

    def add_tasks(self) -> None:
        for number in range(TASKS_PER_ROUND):
            task = self.hosts[0].call(
                "create", title=f"job {len(self.tasks)}", exclusive=not number
            )
            self.tasks[task["id"]] = not number

    def answer_questions(self) -> None:
        host = self.hosts[0]
        for question in host.call("questions"):
            task = question["task"]["id"]
            if any(line.task == task for line in self.ledger("end")):
                host.call("update", node=task, set=[["status", "cancelled"]])
            else:
                self.reruns_allowed[task] += 1
                host.call("answer", node=task, text="repeat", question=question["id"])

    # -- faults ---------------------------------------------------------------------------------

    def kill_worker(self, host: Host, number: int = signal.SIGKILL) -> None:
        self.kills.append((host.name, time.time()))
        worker = self.workers[host, COMMAND]
        worker.send_signal(number)
        assert worker.wait(60) == -number
        wait_until(lambda: not self.orphans(host), "no orphans", within_s=10)
        self.start_worker(host)

    def terminate_worker(self, host: Host) -> None:
        self.kill_worker(host, signal.SIGTERM)

    def kill_node(self, host: Host) -> None:
        host.kill()
        time.sleep(self.random.uniform(1, 10))
        host.up("--beat", "1")

    def kill_node_then_worker(self, host: Host) -> None:
        host.kill()
        time.sleep(self.random.uniform(1, 10))
        self.kills.append((host.name, time.time()))
        self.workers[host, COMMAND].kill()
        self.workers[host, COMMAND].wait()
        wait_until(lambda: not self.orphans(host), "no orphans", within_s=10)
        host.up("--beat", "1")
        self.start_worker(host)

    def partition(self, host: Host) -> None:
        host.drop()
        time.sleep(self.random.uniform(5, 20))
        host.pass_all()

    def fill_disk(self, _: Host) -> None:
        filler = self.hosts[-1].path / "filler"
        with suppress(OSError), filler.open("wb", buffering=0) as file:
            while True:
                file.write(bytes(1 << 20))
        time.sleep(self.random.uniform(5, 12))
        filler.unlink()
        time.sleep(5)

    def run(self, duration_s: float) -> None:
        faults = [self.kill_worker, self.terminate_worker, self.kill_node]
        faults += [self.kill_node_then_worker, self.partition, self.fill_disk]
        end_s = time.monotonic() + duration_s
        while not self.faults or time.monotonic() < end_s:
            self.random.shuffle(faults)
            for fault in faults:
                self.add_tasks()
                time.sleep(self.random.uniform(1, 5))
                self.check_workers()
                fault(self.random.choice(self.hosts))
                self.faults[fault.__name__] += 1
                time.sleep(3)
                self.answer_questions()

    def is_finished(self) -> bool:
        self.check_workers()
        with suppress(CallFailed):
            self.answer_questions()
        return not any(self.hosts[0].call("backlog").values())


@contextmanager
def small_disk(host: Host) -> Iterator[None]:
    host.path.mkdir()
    netns.run("mount", "-t", "tmpfs", "-o", "size=48m,mode=700", "tmpfs", str(host.path))
    try:
        yield
    finally:
        host.kill()
        netns.run("umount", "--lazy", str(host.path))


def was_superseded(end: Line, task: dict[str, Any]) -> bool:
    """
    Whether another attempt had completed the task before this one ended.

    The worker then stops the command, and discards its result even if it ends before the signal.
    """
    result = task["result"]
    return result is not None and datetime.fromisoformat(result["at"]).timestamp() < float(end.at)


def check_ledger(soak: Soak, shown: dict[str, Any]) -> int:
    """Return the number of results that were lost because their worker was ended at that moment."""
    ends, starts = soak.ledger("end"), Counter(line.task for line in soak.ledger("start"))
    results = {
        result["text"]
        for task in shown.values()
        for result in filter(None, (task["result"], *task["alternates"]))
    }
    assert results <= {line.result for line in ends}, "a false completion"
    terminated = {line.result for line in soak.ledger("term")}
    missing = [
        line
        for line in ends
        if line.result not in results | terminated and not was_superseded(line, shown[line.task])
    ]
    for line in missing:
        kills = (at_s for host, at_s in soak.kills if host == line.host)
        assert any(abs(at_s - float(line.at)) < UNSTORED_S for at_s in kills), f"lost: {line}"
    for task, is_exclusive in soak.tasks.items():
        finished = sum(line.task == task for line in ends)
        assert finished, f"{task} never ran to its end"
        assert shown[task]["status"] == "completed" or is_exclusive
        if is_exclusive:
            assert finished == 1 and starts[task] <= 1 + soak.reruns_allowed[task], task
    return len(missing)


def test_no_work_is_lost_or_falsely_completed(
    network: Networks, tmp_path: Path, share_s: float
) -> None:
    seed = int(os.environ[SEED])
    print(f"{SEED}={seed}")
    hosts = network(["one", "two", "three"])
    soak = Soak(hosts, tmp_path, random.Random(seed))
    (tmp_path / "ledger").touch()
    with ExitStack() as stack:
        stack.enter_context(small_disk(hosts[-1]))
        stack.callback(lambda: [(w.kill(), w.wait()) for w in soak.workers.values()])
        form_mesh(hosts)
        for host in hosts:
            hosts[0].mesh("voters", "add", host.status()["node_id"])
            host.down()
            host.up("--beat", "1")
            soak.start_worker(host)
        soak.start_worker(hosts[1], BROKEN)
        soak.run(share_s)
        wait_until(
            soak.is_finished,
            "no task is stuck",
            within_s=240,
            pause_s=1,
            details=lambda: hosts[0].text("ready", "--explain"),
        )
        for host in hosts:
            host.mesh("drain", "--wait")
        assert {worker.wait(10) for worker in soak.workers.values()} == {0}
        assert [line for host in hosts for line in soak.orphans(host)] == []
        wait_equal(hosts, within_s=60)
        logs = [line for host in hosts for line in (host.path / "node.log").read_text().split("\n")]
        shown = {task: hosts[0].call("show", node=task) for task in soak.tasks}
    unstored = check_ledger(soak, shown)
    assert [line for line in logs if '"beside.failed"' in line or '"api.failed"' in line] == []
    print(
        f"{len(shown)} tasks, {len(soak.ledger('start'))} runs, {dict(soak.faults)}; "
        f"{sum(bool(task['alternates']) for task in shown.values())} tasks done twice, "
        f"{soak.reruns_allowed.total()} exclusive reruns allowed, {unstored} results unstored"
    )
