"""
The latency of a decision by three idle voters, each a process on this machine.

Decisions are requested at the leader and at a follower. The baselines are three etcd members on the
same disk, if etcd is installed, and a lower bound: two threads that each write and sync 200 bytes,
with one round trip. Then the leader is killed, and finally all voters but one. Expected: O(1) in
the number of earlier decisions.

On a busy machine, run it under `chrt -r 1`, so that other work delays neither the voters nor etcd.
"""

from __future__ import annotations

import os
import shutil
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from mesh.node.clock import wall_ms
from mesh.node.setup import init_mesh
from tests.bench import etcd
from tests.bench.measure import Results, Row, percentile
from tests.bench.voter import PAUSE_S, Voter
from tests.waiting import wait_until

DECISIONS = 200
CLAIMS = 60
#: Unmeasured decisions, which grow the nodes' files to their working size. etcd preallocates its
#: files.
WARM_UP_DECISIONS = 600
KILLS = 5
READY_S = 60.0
#: About as many bytes as a decision writes.
WRITTEN = bytes(200)


def _rows(what: str, system: str, taken: list[float], target: str = "") -> list[Row]:
    size = f"{len(taken)}, one by one"
    return [
        Row(f"{what}, p50", system, size, percentile(taken, 0.5), "ms", target),
        Row(f"{what}, p99", system, size, percentile(taken, 0.99), "ms"),
    ]


def _voters(folder: Path) -> list[Voter]:
    """Start three linked voters."""
    init_mesh(folder / "a", "bench", wall_ms(), node_name="a")
    first = Voter.start(folder / "a")
    tickets = [first.do("invite")["ticket"] for _ in range(2)]
    found = [
        first,
        *(Voter.start(folder / name, t) for name, t in zip("bc", tickets, strict=True)),
    ]
    wait_until(
        lambda: all(voter.ask("linked") == 2 for voter in found), within_s=READY_S, pause_s=0.05
    )
    for name in "abc":
        first.do("voters_add", who=name)
    return found


def _new_tasks(voters: list[Voter], count: int, *, is_exclusive: bool = True) -> list[str]:
    """Create *count* tasks, and wait until all voters have them."""
    arguments = {"exclusive": is_exclusive}
    tasks = [voters[0].do("create", title=f"task {n}", **arguments)["id"] for n in range(count)]
    wait_until(
        lambda: all(voter.ask("has", tasks[-1]) for voter in voters), within_s=READY_S, pause_s=0.05
    )
    return tasks


def _leader(voters: list[Voter], task: str) -> Voter:
    voters[0].ask("decided", task)
    return next(voter for voter in voters if voter.ask("leads", task))


def _decisions(voters: list[Voter]) -> Iterator[Row]:
    task = _new_tasks(voters, 1)[0]
    leader = _leader(voters, task)
    other = next(voter for voter in voters if voter is not leader)
    leader.ask("decide", task, WARM_UP_DECISIONS)
    for who, name in ((leader, "mesh, asked at the leader"), (other, "mesh, at another voter")):
        (task,) = _new_tasks(voters, 1)
        yield from _rows("a decision", name, who.ask("decide", task, DECISIONS), "≤ 5 ms")
    for who, name in ((leader, "mesh, asked at the leader"), (other, "mesh, at another voter")):
        yield from _rows("an exclusive claim", name, who.ask("claim", _new_tasks(voters, CLAIMS)))
    plain = _new_tasks(voters, CLAIMS, is_exclusive=False)
    yield from _rows("a plain claim", "mesh", leader.ask("claim", plain))


def _restart(gone: Voter, left: list[Voter]) -> list[Voter]:
    """Restart a stopped voter."""
    voters = [Voter.start(gone.home), *left]
    wait_until(
        lambda: all(voter.ask("linked") == 2 for voter in voters), within_s=READY_S, pause_s=0.05
    )
    return voters


def _failures(voters: list[Voter]) -> Iterator[Row]:
    (task,) = _new_tasks(voters, 1)
    leader = _leader(voters, task)
    leader.stop()
    left = [voter for voter in voters if voter is not leader]
    stopped_s = time.monotonic()
    took_ms = (left[0].ask("decided", task) - stopped_s) * 1e3
    yield Row("the first decision", "mesh", "the leader was stopped", took_ms, "ms")
    voters = _restart(leader, left)
    taken = []
    for _ in range(KILLS):
        leader = _leader(voters, task)
        left = [voter for voter in voters if voter is not leader]
        killed_s = time.monotonic()
        leader.kill()
        taken.append((left[0].ask("decided", task) - killed_s) * 1e3)
        voters = _restart(leader, left)
    size = f"the worst of {KILLS} kills"
    yield Row("a killed leader is replaced", "mesh", size, max(taken), "ms", "≤ 1,500")
    for voter in voters[1:]:
        voter.kill()
    took_ms, code = voters[0].ask("refused", task)
    yield Row(
        "a minority reports the failure", "mesh", f"exit code {code}", took_ms, "ms", "≤ 1,000"
    )
    voters[0].stop()


def _lower_bound(folder: Path) -> list[float]:
    """Measure the lower bound: both sides write and sync concurrently, with one round trip."""
    ours, theirs = socket.socketpair()

    def keep(file: int) -> None:
        os.write(file, WRITTEN)
        os.fdatasync(file)

    def opened(name: str) -> int:
        return os.open(folder / name, os.O_CREAT | os.O_WRONLY | os.O_APPEND)

    def answer() -> None:
        file = opened("theirs")
        while theirs.recv(len(WRITTEN)):
            keep(file)
            theirs.sendall(b"1")
        os.close(file)

    thread = threading.Thread(target=answer)
    thread.start()
    taken, file = [], opened("ours")
    for _ in range(DECISIONS):
        time.sleep(PAUSE_S)
        began_s = time.perf_counter()
        ours.sendall(WRITTEN)
        keep(file)
        ours.recv(1)
        taken.append((time.perf_counter() - began_s) * 1e3)
    ours.close()
    os.close(file)
    thread.join()
    return taken


def _baselines(folder: Path) -> Iterator[Row]:
    yield from _rows("a decision", "a plain sync and round trip", _lower_bound(folder))
    if not shutil.which("etcd"):
        print("no etcd here, so it is left out: apt-get install etcd-server", file=sys.stderr)
        return
    with etcd.members(folder) as members:
        for member, name in zip(members, ("the leader", "another member"), strict=False):
            taken = []
            for _ in range(DECISIONS):
                time.sleep(PAUSE_S)
                began_s = time.perf_counter()
                member.put("task", WRITTEN)
                taken.append((time.perf_counter() - began_s) * 1e3)
            yield from _rows("a decision", f"etcd, asked at {name}", taken)


def run_benchmark() -> Results:
    """Measure decisions, claims and failover."""
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        folder = Path(name)
        rows = list(_baselines(folder))
        voters = _voters(folder)
        rows += _decisions(voters)
        rows += _failures(voters)
    return Results(tuple(rows))
