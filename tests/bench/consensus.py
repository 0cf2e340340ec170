"""
What a decision of three voters takes, each a process of its own on this machine, and all at rest.

Asked are the leader and another voter, in an idle moment each time. Beside it stand three members
of etcd on the same disk, if it is installed, and the least that it can take: one process writes
200 bytes, syncs them, and is answered by another one that has done the same. Then the leader is
killed, and at last all but one. Expected: O(1) in what was decided before.

On a busy machine other work counts more than all of this: `chrt -r 1` before the command keeps it
away from the voters, and from etcd as well.
"""

from __future__ import annotations

import os
import shutil
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from mesh.node.clock import wall_ms
from mesh.node.setup import init_mesh
from tests.bench import etcd
from tests.bench.measure import Answer, Row, percentile
from tests.bench.voter import PAUSE_S, Voter

DECISIONS = 200
CLAIMS = 60
#: Decisions before the first that counts: then the nodes' files have their size, as after some
#: minutes of work. Those of etcd have it from the start.
BEFORE = 600
KILLS = 5
READY_S = 60.0
#: What a decision takes on disk, about.
WRITTEN = bytes(200)


def _until(is_so: Callable[[], bool]) -> None:
    until_s = time.monotonic() + READY_S
    while not is_so():
        assert time.monotonic() < until_s, "they do not come together"
        time.sleep(0.05)


def _rows(what: str, whom: str, taken: list[float], aim: str = "") -> list[Row]:
    size = f"{len(taken)}, one by one"
    return [
        Row(f"{what}, p50", whom, size, percentile(taken, 0.5), "ms", aim),
        Row(f"{what}, p99", whom, size, percentile(taken, 0.99), "ms"),
    ]


def _voters(folder: Path) -> list[Voter]:
    """Three nodes that vote, linked with each other."""
    init_mesh(folder / "a", "bench", wall_ms(), node_name="a")
    first = Voter.start(folder / "a")
    tickets = [first.do("invite")["ticket"] for _ in range(2)]
    found = [
        first,
        *(Voter.start(folder / name, t) for name, t in zip("bc", tickets, strict=True)),
    ]
    _until(lambda: all(voter.ask("linked") == 2 for voter in found))
    for name in "abc":
        first.do("voters_add", who=name)
    return found


def _new(voters: list[Voter], count: int, *, is_exclusive: bool = True) -> list[str]:
    """So many tasks, which all voters know of."""
    given = {"exclusive": is_exclusive}
    tasks = [voters[0].do("create", title=f"task {n}", **given)["id"] for n in range(count)]
    _until(lambda: all(voter.ask("has", tasks[-1]) for voter in voters))
    return tasks


def _leader(voters: list[Voter], task: str) -> Voter:
    voters[0].ask("decided", task)
    return next(voter for voter in voters if voter.ask("leads", task))


def _decisions(voters: list[Voter]) -> Iterator[Row]:
    task = _new(voters, 1)[0]
    leader = _leader(voters, task)
    other = next(voter for voter in voters if voter is not leader)
    leader.ask("decide", task, BEFORE)
    for who, name in ((leader, "mesh, asked at the leader"), (other, "mesh, at another voter")):
        (task,) = _new(voters, 1)
        yield from _rows("a decision", name, who.ask("decide", task, DECISIONS), "≤ 5 ms")
    for who, name in ((leader, "mesh, asked at the leader"), (other, "mesh, at another voter")):
        yield from _rows("an exclusive claim", name, who.ask("claim", _new(voters, CLAIMS)))
    plain = _new(voters, CLAIMS, is_exclusive=False)
    yield from _rows("a plain claim", "mesh", leader.ask("claim", plain))


def _back(gone: Voter, left: list[Voter]) -> list[Voter]:
    """Start the one that is gone again."""
    voters = [Voter.start(gone.home), *left]
    _until(lambda: all(voter.ask("linked") == 2 for voter in voters))
    return voters


def _failures(voters: list[Voter]) -> Iterator[Row]:
    (task,) = _new(voters, 1)
    leader = _leader(voters, task)
    leader.stop()
    left = [voter for voter in voters if voter is not leader]
    stopped_s = time.monotonic()
    took_ms = (left[0].ask("decided", task) - stopped_s) * 1e3
    yield Row("the first decision", "mesh", "the leader was stopped", took_ms, "ms")
    voters = _back(leader, left)
    taken = []
    for _ in range(KILLS):
        leader = _leader(voters, task)
        left = [voter for voter in voters if voter is not leader]
        killed_s = time.monotonic()
        leader.kill()
        taken.append((left[0].ask("decided", task) - killed_s) * 1e3)
        voters = _back(leader, left)
    size = f"the most of {KILLS} kills"
    yield Row("a killed leader is replaced", "mesh", size, max(taken), "ms", "≤ 1,500")
    for voter in voters[1:]:
        voter.kill()
    took_ms, code = voters[0].ask("refused", task)
    yield Row("a minority says so", "mesh", f"exit code {code}", took_ms, "ms", "≤ 1,000")
    voters[0].stop()


def _plain(folder: Path) -> list[float]:
    """Both sides write and sync at the same time, and one asks the other."""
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


def _beside(folder: Path) -> Iterator[Row]:
    yield from _rows("a decision", "a plain sync and round trip", _plain(folder))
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


def answer() -> Answer:
    """Milliseconds of a decision, of a claim, and until others decide."""
    with tempfile.TemporaryDirectory(prefix="bench-") as name:
        folder = Path(name)
        rows = list(_beside(folder))
        voters = _voters(folder)
        rows += _decisions(voters)
        rows += _failures(voters)
    return Answer(tuple(rows))
