"""A home with its node, and what one call costs them. It needs Linux."""

from __future__ import annotations

import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import mesh
from tests.bench.breadth.questions import filled


class Refused(Exception):
    """A call ended with an error."""


@dataclass
class Cost:
    node_ms: float = 0.0
    client_ms: float = 0.0
    stall_ms: float = 0.0
    mib: float = 0.0
    error: str = ""

    @property
    def ms(self) -> float:
        return self.node_ms + self.client_ms


class Home:
    """A home, with its node if that runs."""

    def __init__(self, path: Path, items: dict[str, str]) -> None:
        self.path = path
        self.items = items
        self.pid = 0
        self.command_cost = Cost()

    def fill(self, text: str) -> str:
        return filled(text, self.items)

    def connect(self) -> socket.socket:
        connection = socket.socket(socket.AF_UNIX)
        connection.connect(str(self.path / "run" / "node.sock"))
        return connection

    def ask(self, operation: str, arguments: dict[str, Any]) -> Any:
        with self.connect() as connection, connection.makefile("rb") as lines:
            connection.sendall(
                json.dumps({"op": operation, "arguments": arguments}).encode() + b"\n"
            )
            reply = json.loads(lines.readline() or '{"error": {"message": "no answer"}}')
        if "error" in reply:
            raise Refused(reply["error"]["message"])
        return reply["data"]

    def run(self, *words: str | Path) -> str:
        """Run a command, and add its CPU time and memory to `command_cost`."""
        with tempfile.TemporaryFile("w+") as out, tempfile.TemporaryFile("w+") as errors:
            command = [Path(sys.executable).with_name("mesh"), "--home", self.path, *words]
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=out, stderr=errors)
            _, status, usage = os.wait4(process.pid, 0)
            process.returncode = os.waitstatus_to_exitcode(status)
            self.command_cost.client_ms += (usage.ru_utime + usage.ru_stime) * 1_000
            self.command_cost.mib = usage.ru_maxrss / 1_024
            out.seek(0)
            errors.seek(0)
            # `health` and `doctor` exit with 1 if they have findings.
            if process.returncode > (words[0] in {"health", "doctor"}):
                raise Refused(f"exit {process.returncode}: {errors.read().strip()[-200:]}")
            return out.read()

    def start(self, *words: str | Path) -> None:
        """Run `up` or `join`."""
        try:
            self.run(*words, "--listen", "127.0.0.1:0", "--no-mdns")
        finally:
            with suppress(OSError), self.connect() as connection:
                credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
                self.pid = int.from_bytes(credentials[:4], sys.byteorder)

    def stop(self) -> None:
        if self.pid:
            self.run("down")
            self.pid = 0

    def cpu_ms(self) -> float:
        """The CPU time of the node, with that of its ended children."""
        if not self.pid:
            return 0.0
        try:
            own_s = time.clock_gettime(~self.pid << 3 | 2)  # As clock_getcpuclockid(3) makes it.
            stat = Path(f"/proc/{self.pid}/stat").read_text().rpartition(")")[2].split()
        except OSError:
            return 0.0
        return (own_s + (int(stat[13]) + int(stat[14])) / os.sysconf("SC_CLK_TCK")) * 1_000

    def peak_mib(self) -> float:
        try:
            return (
                int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.pid}/status").read_text())[0])
                / 1_024
            )
        except OSError, IndexError:
            return 0.0

    def settle(self) -> None:
        """Wait until the node has done its background work."""
        for _ in range(1_000):
            before = self.cpu_ms()
            time.sleep(0.5)
            if self.cpu_ms() - before < 10:
                return

    @contextmanager
    def probing(self, cost: Cost) -> Iterator[None]:
        """Make a trivial call four times a second, and record how long the node let it wait."""
        is_over = threading.Event()

        def probe() -> None:
            while self.pid and not is_over.wait(0.25):
                before = self.cpu_ms()
                with suppress(Refused, OSError):
                    self.ask("levels_list", {})
                    cost.stall_ms = max(cost.stall_ms, self.cpu_ms() - before)

        thread = threading.Thread(target=probe)
        thread.start()
        try:
            yield
        finally:
            is_over.set()
            thread.join()

    def measure(self, call: Callable[[], object], *, settles: bool = False) -> Cost:
        """Measure *call*; with *settles*, also the background work that follows it."""
        if settles and self.pid:
            self.settle()  # Earlier calls may have left work, too.
        cost = self.command_cost = Cost()
        if self.pid:
            Path(f"/proc/{self.pid}/clear_refs").write_text("5")  # Resets the peak.
        node_ms, mib, own_s = self.cpu_ms(), self.peak_mib(), time.process_time()
        with self.probing(cost):
            try:
                call()
            except (Refused, mesh.MeshError, OSError) as error:
                cost.error = str(error)
            cost.client_ms += (time.process_time() - own_s) * 1_000
            if settles:
                self.settle()
        self.command_cost = Cost()
        if self.pid:
            cost.node_ms, cost.mib = self.cpu_ms() - node_ms, self.peak_mib() - mib
        return cost
