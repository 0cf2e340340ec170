"""
Calls per second at a node's socket from 16 clients, over HTTP and over JSON Lines.

Each client is a process with one persistent connection that sends its next request as soon as it
has a response. Both protocols call the same operations on the same node. The client does not parse
responses, so the node is the bottleneck.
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
from tests.bench.measure import Results, Row

CLIENTS = 16
SECONDS = 3.0
ROUNDS = 3
#: The measured calls: an operation and its arguments.
CALLS: dict[str, tuple[str, dict[str, Any]]] = {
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


PROTOCOLS = {"HTTP": by_http, "lines": by_lines}


def client(path: str, protocol: str, call: str, is_short: str) -> None:
    """Run one client, and print the number of responses that it gets within `SECONDS`."""
    name, arguments = CALLS[call]
    ask = PROTOCOLS[protocol](path, name, {**arguments, **(SHORT if is_short else {})})
    ask()
    print("ready", flush=True)
    sys.stdin.readline()
    count, end = 0, time.monotonic() + SECONDS
    while time.monotonic() < end:
        ask()
        count += 1
    print(count, flush=True)


def rate(path: Path, protocol: str, call: str, is_short: str) -> float:
    """Return the responses per second of all clients together."""
    command = (sys.executable, "-m", "tests.bench.calls", str(path), protocol, call, is_short)
    clients = [
        subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)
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
    """Return the CPU time of *process*, or 0 if the system does not report it."""
    try:
        fields = Path(f"/proc/{process}/stat").read_text().rpartition(")")[2].split()
    except OSError:
        return 0.0
    return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")


def compare_protocols(path: Path, node: int, call: str) -> Iterator[Row]:
    """Measure the protocols alternately, and report the best round of each."""
    variants = [("HTTP", ""), ("lines", "")]
    variants += [("lines", "short")] if not call.startswith("reads") else []
    most, least = dict.fromkeys(variants, 0.0), dict.fromkeys(variants, math.inf)
    for _ in range(ROUNDS):
        for key in variants:
            before = cpu_s(node)
            found = rate(path, key[0], call, key[1])
            most[key] = max(most[key], found)
            least[key] = min(least[key], (cpu_s(node) - before) / (found * SECONDS))
    for key in variants:
        what = f"{call} by {key[0]}" + (", short answer" if key[1] else "")
        for name, figure, unit, times in (
            ("calls at the socket", most[key], "/s", most[key] / most["HTTP", ""]),
            ("… CPU time of the node", least[key] * 1e3, "ms", 0.0),
        ):
            beside = f"{times:.1f} × HTTP" if times and key[0] != "HTTP" else ""
            yield Row(name, what, f"{CLIENTS} clients", figure, unit, beside)


def run_benchmark() -> Results:
    """Measure the calls per second, and the node's CPU time per call."""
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
            for call in CALLS:
                rows += compare_protocols(path, node, call)
        finally:
            run_python(home, (*mesh, "down"))
    return Results(tuple(rows))


if __name__ == "__main__":
    client(*sys.argv[1:])
