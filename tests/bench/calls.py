"""
How many calls a node's socket answers in a second, for 16 clients: by HTTP, and by lines of JSON.

Each client is a process with one connection that it keeps, and asks again as soon as it has its
answer. Both ways are asked in turn on one node, whose operations cost the same; what differs is the
way. The client reads no more of an answer than where it ends, so it is the node that is measured.
"""

from __future__ import annotations

import json
import math
import os
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

from tests.bench.commands import run_python
from tests.bench.measure import Answer, Row

CLIENTS = 16
SECONDS = 3.0
ROUNDS = 3
#: What is asked: the operation, its arguments, and whether a short answer is enough.
QUESTIONS: dict[str, tuple[str, dict[str, Any]]] = {
    "reads (show)": ("show", {"node": "/bench/first"}),
    "LOCAL updates": (
        "update",
        {"node": "/bench/first", "set": [["progress", 5]], "local": True},
    ),
    "creates": ("create", {"title": "another"}),
}
SHORT = {"answer": "short"}


def by_lines(path: str, name: str, arguments: dict[str, Any]) -> Callable[[], None]:
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(path)
    request = json.dumps({"op": name, "arguments": arguments}).encode() + b"\n"

    def ask() -> None:
        connection.sendall(request)
        data = connection.recv(65_536)
        while not data.endswith(b"\n"):
            data += connection.recv(65_536)
        assert b'"data"' in data, data

    return ask


def by_http(path: str, name: str, arguments: dict[str, Any]) -> Callable[[], None]:
    connection = socket.socket(socket.AF_UNIX)
    connection.connect(path)
    body = json.dumps(arguments).encode()
    head = f"POST /v1/op/{name} HTTP/1.1\r\nHost: mesh\r\nContent-Length: {len(body)}\r\n\r\n"
    request = head.encode() + body

    def ask() -> None:
        connection.sendall(request)
        data = connection.recv(65_536)
        while not data.endswith(b"}\n"):
            data += connection.recv(65_536)
        assert b'"data"' in data, data

    return ask


WAYS = {"HTTP": by_http, "lines": by_lines}


def client(path: str, way: str, question: str, is_short: str) -> None:
    """One process: how many answers it gets within `SECONDS`."""
    name, arguments = QUESTIONS[question]
    ask = WAYS[way](path, name, {**arguments, **(SHORT if is_short else {})})
    ask()
    print("ready", flush=True)
    sys.stdin.readline()
    count, end = 0, time.monotonic() + SECONDS
    while time.monotonic() < end:
        ask()
        count += 1
    print(count, flush=True)


def rate(path: Path, way: str, question: str, is_short: str) -> float:
    """Answers in a second for all clients together."""
    words = (sys.executable, "-m", "tests.bench.calls", str(path), way, question, is_short)
    clients = [
        subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
        for _ in range(CLIENTS)
    ]
    for each in clients:
        assert each.stdout is not None
        assert each.stdout.readline() == "ready\n"
    for each in clients:
        assert each.stdin is not None
        each.stdin.write("\n")
        each.stdin.flush()
    return sum(int(each.communicate()[0]) for each in clients) / SECONDS


def cpu_s(process: int) -> float:
    """The processor time that *process* has had, 0 where the system does not say."""
    try:
        fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return 0.0
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def ask_all(path: Path, node: int, question: str) -> Iterator[Row]:
    """The ways take turns; of each the best round counts."""
    ways = [("HTTP", ""), ("lines", "")]
    ways += [("lines", "short")] if not question.startswith("reads") else []
    most, least = dict.fromkeys(ways, 0.0), dict.fromkeys(ways, math.inf)
    for _ in range(ROUNDS):
        for key in ways:
            before = cpu_s(node)
            found = rate(path, key[0], question, key[1])
            most[key] = max(most[key], found)
            least[key] = min(least[key], (cpu_s(node) - before) / (found * SECONDS))
    for key in ways:
        what = f"{question} by {key[0]}" + (", short answer" if key[1] else "")
        for name, figure, unit, times in (
            ("calls at the socket", most[key], "/s", most[key] / most["HTTP", ""]),
            ("… processor time of the node", least[key] * 1e3, "ms", 0.0),
        ):
            beside = f"{times:.1f} × HTTP" if times and key[0] != "HTTP" else ""
            yield Row(name, what, f"{CLIENTS} clients", figure, unit, beside)


def answer() -> Answer:
    """Calls in a second, and what each costs the node."""
    mesh = ("-m", "cli")
    rows: list[Row] = []
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        home = Path(folder) / "home"
        run_python(home, (*mesh, "init", "--name", "bench"))
        run_python(home, (*mesh, "create", "first"))
        run_python(home, (*mesh, "up", "--listen", "127.0.0.1:0", "--no-mdns"))
        path = home / "run" / "node.sock"
        try:
            node = int((home / "node.lock").read_text())
            for question in QUESTIONS:
                rows += ask_all(path, node, question)
        finally:
            run_python(home, (*mesh, "down"))
    return Answer(tuple(rows))


if __name__ == "__main__":
    client(*sys.argv[1:])
