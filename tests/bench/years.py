"""
Whether a mesh that prunes levels off: disk, memory and the cost of joining over many tasks.

Three nodes serve keyed tasks with a kilobyte of input and of result. Each round submits five
batches. As it begins, `mesh prune` removes all but the last batch of the round before. After every
second round, the nodes are measured, and a runner joins, works and goes.

    python -m tests.bench.years [TASKS [ROUND [PLOT]]]
"""

from __future__ import annotations

import json
import math
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Final, NamedTuple

import mesh
from tests.bench.capacity.nodes import CURRENT, Node, environment, linked, wait_until
from tests.bench.capacity.workload import KILOBYTE, text
from tests.bench.measure import machine, rss_bytes

BATCHES: Final = 5
RUNNER_TASKS: Final = 10
_AGENT: Final = """
import sys, mesh
home, runs = sys.argv[1], open(sys.argv[2], "a", buffering=1)
async def reverse(task):
    runs.write(f"{task.id} {task.attempt}\\n")
    return task.input[::-1]
with mesh.connect(home=home, session="agent") as session:
    session.serve(reverse, under="/Jobs", jobs=100)
"""
_RUNNER: Final = """
import socket, sys, time, trio, mesh
from mesh.core.chunks import META_BACKFILL
from mesh.storage.schema import open_reader
ticket, home = sys.argv[1:]
received, receive = 0, trio.SocketStream.receive_some
async def counting(stream, *size):
    global received
    data = await receive(stream, *size)
    received += len(data) * (stream.socket.family != socket.AF_UNIX)
    return data
trio.SocketStream.receive_some = counting
with mesh.join(ticket, home=home, listen=[("127.0.0.1", 0)], mdns=False) as session:
    for task in session.work(under="/Errands", until_empty=True):
        with task:
            pass
    cpu_s, database = time.process_time(), open_reader(home + "/mesh.db")
    while database.execute("SELECT 1 FROM meta WHERE key = ?", [META_BACKFILL]).fetchall():
        time.sleep(0.2)
    database.close()
    print(received, cpu_s)
"""


class Sample(NamedTuple):
    """The state after a round. Disk and memory are listed by node."""

    tasks: int
    disk: list[int]
    memory: list[int]
    join_bytes: int
    join_cpu_s: float


def _disk_bytes(home: Path) -> int:
    return sum(path.stat().st_size for path in home.rglob("*") if path.is_file())


def _stalls_ms(node: Node) -> list[int]:
    lines = (line for path in node.home.glob("node.log*") for line in path.read_text().splitlines())
    return [json.loads(line)["stall_ms"] for line in lines if '"pruning.done"' in line]


def _sample(nodes: list[Node], tasks: int, ticket: str, folder: Path) -> Sample:
    for node in nodes:
        node.ask("search", text="nosuchword")
    disk, memory = [_disk_bytes(it.home) for it in nodes], [rss_bytes(it.pid) for it in nodes]
    for _ in range(RUNNER_TASKS):
        errand = nodes[0].ask("create", title="Errand", under="/Errands")["id"]
    command = [sys.executable, "-c", _RUNNER, ticket, str(folder / f"runner-{tasks}")]
    received, cpu_s = subprocess.check_output(command, env=environment(CURRENT)).split()
    assert nodes[0].ask("show", node=errand)["status"] == "completed"
    return Sample(tasks, disk, memory, int(received), float(cpu_s))


def _submit(session, key: str, count: int) -> None:
    inputs = [text(KILOBYTE) for _ in range(count)]
    results = {done.index: done.result for done in session.map(inputs, under="/Jobs", key=key)}
    assert results == {index: value[::-1] for index, value in enumerate(inputs)}


def _prune(nodes: list[Node], horizon_s: float, generation: int) -> tuple[float, float]:
    """Prune. Return how long the last node took, and the keeper's slowest answer meanwhile."""
    keeper, began_s, slowest_s = nodes[0], time.time(), 0.0
    with ThreadPoolExecutor(1) as pool:
        period = f"{math.ceil(began_s - horizon_s)}s"
        command = pool.submit(keeper.run, "prune", "--older-than", period, "--yes")

        def is_done() -> bool:
            nonlocal slowest_s
            asked_s = time.monotonic()
            keeper.ask("heartbeats")
            slowest_s = max(slowest_s, time.monotonic() - asked_s)
            has_ended = command.done() and command.result() is not None
            return has_ended and all(len(_stalls_ms(node)) == generation for node in nodes)

        wait_until(is_done, "every node to prune")
    return time.time() - began_s, slowest_s


def measure(folder: Path, tasks: int, per_round: int) -> list[Sample]:
    samples, prunings, runs, horizon_s = [], [], folder / "runs", 0.0
    with linked(folder, 3) as nodes, ExitStack() as stack, ThreadPoolExecutor(1) as pool:
        for title in ("Jobs", "Errands"):
            nodes[0].ask("create", title=title, kind="swarm")
        ticket = nodes[0].ask("invite", reusable=True, ephemeral=True, ttl="1d")["ticket"]
        for node in nodes:
            node.run("sync", "--wait")
            command = [sys.executable, "-c", _AGENT, str(node.home), str(runs)]
            agent = stack.enter_context(subprocess.Popen(command, env=environment(CURRENT)))
            stack.callback(agent.terminate)
        session = stack.enter_context(mesh.connect(home=nodes[0].home))
        for number in range(tasks // per_round):
            pruning = pool.submit(_prune, nodes, horizon_s, number) if number else None
            for batch in range(BATCHES):
                horizon_s = time.time()
                _submit(session, f"{number}.{batch}", per_round // BATCHES)
            prunings += [pruning.result()] if pruning else []
            if number % 2:
                samples.append(_sample(nodes, (number + 1) * per_round, ticket, folder))
                print(time.strftime("%X"), samples[-1], prunings[-1], flush=True)
        stall_ms = max(stall for node in nodes for stall in _stalls_ms(node))
    started = [line.split() for line in runs.read_text().splitlines()]
    took_s, slowest_s = map(max, zip(*prunings, strict=True))
    print(f"{len(prunings)} prunings of at most {took_s:.0f} s; longest swap {stall_ms} ms")
    print(f"slowest answer of the keeper during a pruning: {slowest_s:.2f} s")
    print(f"{len(started):,} runs; {sum(it[1] != '1' for it in started)} were later attempts")
    return samples


def plot(samples: list[Sample], path: Path) -> None:
    import matplotlib as mpl
    from matplotlib.figure import Figure

    figure = Figure(figsize=(9, 2.8), layout="constrained")
    panels = {
        "Disk of each node": [it.disk for it in samples],
        "Memory of each node": [it.memory for it in samples],
        "Download of a newcomer": [[it.join_bytes] for it in samples],
    }
    for axes, (title, rows) in zip(figure.subplots(1, 3), panels.items(), strict=True):
        megabytes = [[size / 1e6 for size in row] for row in rows]
        axes.plot([it.tasks / 1000 for it in samples], megabytes, marker=".")
        axes.set(title=title, xlabel="thousands of tasks done", ylabel="MB")
        axes.set(xlim=0, ylim=(0, 1.2 * max(map(max, megabytes))))
        axes.spines[["top", "right"]].set_visible(False)
    figure.axes[0].legend(["keeper", "member 1", "member 2"], frameon=False, loc="lower right")
    with mpl.rc_context({"svg.fonttype": "none"}):
        figure.savefig(path, metadata={"Date": None, "Creator": None})


def main(tasks: str = "100000", per_round: str = "5000", path: str = "pruning.svg") -> None:
    print(machine())
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        plot(measure(Path(folder), int(tasks), int(per_round)), Path(path))


if __name__ == "__main__":
    main(*sys.argv[1:])
