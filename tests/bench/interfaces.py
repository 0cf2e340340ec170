"""
What a read and a write take one caller, by each door: HTTP with a token, the SDK, the command line.

One caller asks one thing after the other of one node that has little else to do. HTTP keeps its
connection, the SDK opens one for each call, and a command is a process of its own. Expected: O(1).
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
from tests.bench.measure import Answer, Row, percentile

CALLS = 300
COMMANDS = 20


def _rows(door: str, calls: int, acts: dict[str, Callable[[], object]]) -> list[Row]:
    rows = []
    for what, act in acts.items():
        act()
        taken = []
        for _ in range(calls):
            start = time.perf_counter()
            act()
            taken.append(time.perf_counter() - start)
        for name, part in (("least", 0), ("median", 0.5)):
            size = f"{calls} calls, {name}"
            rows.append(Row(f"a {what}", door, size, percentile(taken, part) * 1e3, "ms"))
    return rows


def _told(home: Path, *arguments: str) -> Any:
    """The data of a command."""
    env = {**os.environ, "MESH_HOME": str(home), "PYTHONPATH": str(REPOSITORY)}
    words = [sys.executable, *MESH, "--json", *arguments]
    done = subprocess.run(words, env=env, cwd=REPOSITORY, capture_output=True, check=True)
    return json.loads(done.stdout)["data"]


def _by_http(address: str, token: str) -> list[Row]:
    connection = http.client.HTTPConnection(address)

    def ask(operation: str, **given: str) -> None:
        head = {"Authorization": f"Bearer {token}"}
        connection.request("POST", f"/v1/op/{operation}", json.dumps(given), head)
        with connection.getresponse() as answer:
            assert answer.status == 200, answer.read()
            answer.read()

    acts = {
        "read": lambda: ask("show", node="/bench/first"),
        "write": lambda: ask("create", title="another"),
        "board": lambda: ask("board"),
    }
    try:
        return _rows("HTTP", CALLS, acts)
    finally:
        connection.close()


def answer() -> Answer:
    """Milliseconds of a read and a write by each door."""
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        home = Path(folder) / "home"
        run_python(home, (*MESH, "init", "--name", "bench"))
        run_python(home, (*MESH, "create", "first"))
        up = ("up", "--listen", "127.0.0.1:0", "--no-mdns", "--http", "127.0.0.1:0")
        address = _told(home, *up)["http"][0]
        try:
            rows = _by_http(address, _told(home, "token", "create")["token"])
            with mesh.connect(home=home) as m:
                acts = {
                    "read": lambda: m.show("/bench/first"),
                    "write": lambda: m.create("another"),
                }
                rows += _rows("SDK", CALLS, acts)
            acts = {
                "read": lambda: run_python(home, (*MESH, "show", "/bench/first")),
                "write": lambda: run_python(home, (*MESH, "create", "another")),
            }
            rows += _rows("command line", COMMANDS, acts)
        finally:
            run_python(home, (*MESH, "down"))
    return Answer(tuple(rows))
