"""
Claim latency and throughput of a node, SQLite and Redis.

Every agent is a thread with its own connection, and every claim is durable: the node's log, SQLite
in WAL mode with `synchronous=FULL`, and Redis with `appendfsync always`. A claim takes the best
free task and returns it. Agents claim either once a second or without pauses. Expected: O(log
tasks) per claim.
"""

from __future__ import annotations

import json
import shutil
import socket
import sqlite3
import subprocess
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from tests.bench.capacity.nodes import Node
from tests.bench.commands import run_python
from tests.bench.measure import Results, Row, percentile

AGENTS = (1, 10, 100)
SECONDS = 5.0
THINK_S = 1.0
TASKS = 40_000
#: Redis gets this many times the tasks, so that it does not run out.
_REDIS_FACTOR = 10

Claim = Callable[[], object]
Connect = Callable[[int], Claim]

_TAKE = """
UPDATE tasks SET status = 'claimed', agent = ? WHERE id =
  (SELECT id FROM tasks WHERE status = 'pending' ORDER BY priority, id LIMIT 1)
RETURNING id
"""
_LUA = (
    "local t = redis.call('ZPOPMIN', KEYS[1]); if not t[1] then return nil end; "
    "redis.call('HSET', KEYS[2], t[1], ARGV[1]); return t[1]"
)


@contextmanager
def mesh(folder: Path, tasks: int = TASKS) -> Iterator[Connect]:
    """Start a node with a backlog."""
    home = folder / "home"
    command = ("-m", "cli")
    tracker = folder / "tasks.jsonl"
    rows = ({"id": f"t-{n}", "title": f"task {n}", "priority": n % 5} for n in range(tasks))
    tracker.write_text("".join(f"{json.dumps(row)}\n" for row in rows))
    run_python(home, (*command, "init", "--name", "bench"))
    run_python(home, (*command, "import", "beads", str(tracker)))
    run_python(home, (*command, "up", "--listen", "127.0.0.1:0", "--no-mdns"))
    try:

        def connect(number: int) -> Claim:
            connection = socket.socket(socket.AF_UNIX)
            connection.connect(str(home / "run" / "node.sock"))
            arguments = {"claim": True, "session": f"@agent={number}", "answer": "short"}
            request = json.dumps({"op": "ready", "arguments": arguments}).encode() + b"\n"

            def claim() -> object:
                connection.sendall(request)
                data = connection.recv(65_536)
                while not data.endswith(b"\n"):
                    data += connection.recv(65_536)
                found = json.loads(data)["data"]
                assert found is not None, "the backlog is empty"
                return found["id"]

            return claim

        connect(0)()  # The first claim reads the whole backlog.
        yield connect
    finally:
        run_python(home, (*command, "down"))


def wait_for_first_index(folder: Path) -> None:
    """Return once the node of `mesh` in *folder* has indexed its backlog."""
    Node(folder / "home").run("search", "nosuchword")


@contextmanager
def sqlite(folder: Path, tasks: int = TASKS) -> Iterator[Connect]:
    """Create one file that all agents open."""
    path = folder / "tasks.db"
    with sqlite3.connect(path) as database:
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("CREATE TABLE tasks (id INTEGER PRIMARY KEY, priority, status, agent)")
        database.execute("CREATE INDEX free ON tasks (status, priority, id)")
        rows = ((n, n % 5, "pending") for n in range(tasks))
        database.executemany("INSERT INTO tasks (id, priority, status) VALUES (?, ?, ?)", rows)
    database.close()

    def connect(number: int) -> Claim:
        own = sqlite3.connect(path, isolation_level=None, timeout=60, check_same_thread=False)
        own.execute("PRAGMA synchronous = FULL")

        def claim() -> object:
            (found,) = own.execute(_TAKE, (f"agent {number}",)).fetchall()
            return found[0]

        return claim

    yield connect


def _redis_command(*words: object) -> bytes:
    parts = [str(word).encode() for word in words]
    return b"*%d\r\n" % len(parts) + b"".join(b"$%d\r\n%s\r\n" % (len(p), p) for p in parts)


@contextmanager
def redis(folder: Path, tasks: int = TASKS) -> Iterator[Connect]:
    """Start a server on a Unix socket. A Lua script claims the best task."""
    path = folder / "redis.sock"
    options = ("--port", "0", "--unixsocket", str(path), "--dir", str(folder), "--save", "")
    server = subprocess.Popen(
        ["redis-server", *options, "--appendonly", "yes", "--appendfsync", "always"],
        stdout=subprocess.DEVNULL,
    )
    try:

        def ask(connection: socket.socket, request: bytes) -> bytes:
            connection.sendall(request)
            data = connection.recv(65_536)
            assert not data.startswith(b"-"), data
            return data

        def connect(number: int) -> Claim:
            connection = socket.socket(socket.AF_UNIX)
            connection.connect(str(path))
            request = _redis_command("EVAL", _LUA, 2, "free", "held", f"agent {number}")

            def claim() -> object:
                data = ask(connection, request)
                assert not data.startswith(b"$-1"), "the backlog is empty"
                return data

            return claim

        until = time.monotonic() + 10
        while time.monotonic() < until:
            with suppress(OSError):
                socket.socket(socket.AF_UNIX).connect(str(path))
                break
            time.sleep(0.05)
        filling = socket.socket(socket.AF_UNIX)
        filling.connect(str(path))
        for start in range(0, _REDIS_FACTOR * tasks, 1_000):
            pairs = [part for n in range(start, start + 1_000) for part in (n % 5, f"t-{n}")]
            ask(filling, _redis_command("ZADD", "free", *pairs))
        yield connect
    finally:
        server.terminate()
        server.wait()


def race(
    connect: Connect, agents: int, think_s: float, seconds: float = SECONDS
) -> list[list[float]]:
    """Run the agents concurrently, and return the latencies of each agent's claims."""
    taken: list[list[float]] = [[] for _ in range(agents)]
    start = threading.Barrier(agents)

    def work(number: int) -> None:
        claim = connect(number)
        start.wait()
        end = time.monotonic() + seconds
        if think_s:
            time.sleep(think_s * number / agents)
        while time.monotonic() < end:
            began = time.perf_counter()
            claim()
            taken[number].append(time.perf_counter() - began)
            if think_s:
                time.sleep(think_s)

    threads = [threading.Thread(target=work, args=(number,)) for number in range(agents)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    return taken


def run_benchmark() -> Results:
    """Measure latency, throughput, and how evenly the agents are served."""
    rows = []
    stores = {"mesh": mesh, "SQLite, UPDATE … WHERE": sqlite}
    if shutil.which("redis-server"):
        stores["Redis, Lua"] = redis
    for think_s in (THINK_S, 0.0):
        for name, store in stores.items():
            with ExitStack() as stack:
                folder = stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-"))
                connect = stack.enter_context(store(Path(folder)))
                for agents in AGENTS:
                    taken = race(connect, agents, think_s)
                    every = [each for one in taken for each in one]
                    counts = sorted(map(len, taken))
                    pace = "one a second each" if think_s else "without pauses"
                    size = f"{agents} agents, {pace}"
                    rows += [
                        Row("claim, p50", name, size, percentile(every, 0.5) * 1e3, "ms"),
                        Row("claim, p99", name, size, percentile(every, 0.99) * 1e3, "ms"),
                    ]
                    if not think_s:
                        share = counts[0] / counts[-1]
                        rows += [
                            Row("claims", name, size, len(every) / SECONDS, "/s"),
                            Row("least ÷ most served agent", name, size, share, "", "≥ 0.5"),
                        ]
    return Results(tuple(rows))
