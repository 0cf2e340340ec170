"""
The latency of a read and a write through each interface: HTTP, the SDK and the command line.

One caller makes sequential calls to an otherwise idle node. HTTP reuses its connection, the SDK
opens one per call, and each command is a new process. Expected: O(1).
"""

from __future__ import annotations

import http.client
import json
import os
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import mesh
from tests.bench.commands import MESH, REPOSITORY, run_python
from tests.bench.measure import Results, Row, percentile

CALLS = 300
COMMANDS = 20


def _rows(interface: str, calls: int, actions: dict[str, Callable[[], object]]) -> list[Row]:
    rows = []
    for what, action in actions.items():
        action()
        taken = []
        for _ in range(calls):
            start = time.perf_counter()
            action()
            taken.append(time.perf_counter() - start)
        for name, part in (("least", 0), ("median", 0.5)):
            size = f"{calls} calls, {name}"
            rows.append(Row(f"a {what}", interface, size, percentile(taken, part) * 1e3, "ms"))
    return rows


def run_json(home: Path, *arguments: str) -> Any:
    """Run a command, and return the data of its JSON output."""
    env = {**os.environ, "MESH_HOME": str(home), "PYTHONPATH": str(REPOSITORY)}
    command = [sys.executable, *MESH, "--json", *arguments]
    done = subprocess.run(command, env=env, cwd=REPOSITORY, capture_output=True, check=True)
    return json.loads(done.stdout)["data"]


def _by_http(address: str, token: str) -> list[Row]:
    connection = http.client.HTTPConnection(address)

    def ask(operation: str, **arguments: str) -> None:
        head = {"Authorization": f"Bearer {token}"}
        connection.request("POST", f"/v1/op/{operation}", json.dumps(arguments), head)
        with connection.getresponse() as answer:
            assert answer.status == 200, answer.read()
            answer.read()

    actions = {
        "read": lambda: ask("show", node="/bench/first"),
        "write": lambda: ask("create", title="another"),
        "board": lambda: ask("board"),
    }
    try:
        return _rows("HTTP", CALLS, actions)
    finally:
        connection.close()


def run_benchmark() -> Results:
    """Measure each interface."""
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        home = Path(folder) / "home"
        run_python(home, (*MESH, "init", "--name", "bench"))
        run_python(home, (*MESH, "create", "first"))
        up = ("up", "--listen", "127.0.0.1:0", "--no-mdns", "--http", "127.0.0.1:0")
        address = run_json(home, *up)["http"][0]
        try:
            rows = _by_http(address, run_json(home, "token", "create")["token"])
            with mesh.connect(home=home) as m:
                actions = {
                    "read": lambda: m.show("/bench/first"),
                    "write": lambda: m.create("another"),
                }
                rows += _rows("SDK", CALLS, actions)
            actions = {
                "read": lambda: run_python(home, (*MESH, "show", "/bench/first")),
                "write": lambda: run_python(home, (*MESH, "create", "another")),
            }
            rows += _rows("command line", COMMANDS, actions)
        finally:
            run_python(home, (*MESH, "down"))
    return Results(tuple(rows))
