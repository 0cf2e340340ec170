"""
A voter in its own process, controlled through its standard input.

Each request is a line with a JSON array of a method and its arguments, and each response is a line
of JSON. Latencies are measured inside the process.
"""

from __future__ import annotations

import gc
import json
import subprocess
import sys
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import trio
from attrs import define

from capability.succession import Seat
from cli.daemon.main import COLLECT_AFTER
from mesh.core.errors import Conflict, MeshError, Unavailable
from mesh.core.inputs import Decide
from mesh.node.clock import wall_ms
from mesh.node.node import Node, open_node
from mesh.node.setup import prepare_join
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.worknode.syntax.text import id_bytes
from tests.bench.members import LOOPBACK

#: The pause between two requests, so that each finds the node idle.
PAUSE_S = 0.01


@define
class Voter:
    """The parent's handle on a voter process."""

    home: Path
    process: subprocess.Popen[str]

    @classmethod
    def start(cls, home: Path, ticket: str = "") -> Voter:
        """Run the node in *home*. With a *ticket*, create the home first."""
        command = [sys.executable, "-m", "tests.bench.voter", str(home), ticket]
        pipe = subprocess.PIPE
        voter = cls(home, subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True))
        assert voter.receive() == "ready"
        return voter

    def send(self, *request: Any) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps(request) + "\n")
        self.process.stdin.flush()

    def receive(self) -> Any:
        assert self.process.stdout is not None
        line = self.process.stdout.readline()
        assert line, f"the voter in {self.home} has ended"
        return json.loads(line)

    def ask(self, *request: Any) -> Any:
        self.send(*request)
        return self.receive()

    def do(self, operation: str, **arguments: Any) -> Any:
        return self.ask("do", operation, arguments)

    def kill(self) -> None:
        """Kill the process, keeping its files."""
        self.process.kill()
        self.process.communicate()

    def stop(self) -> None:
        """Shut down cleanly."""
        self.process.communicate()


@define
class _Methods:
    """The methods that the parent can call in the voter process."""

    node: Node
    context: Context

    async def do(self, operation: str, arguments: dict[str, Any]) -> Any:
        await self.node.settled()
        return await perform(self.context, OPERATIONS[operation], {"session": None, **arguments})

    async def leads(self, task: str) -> bool:
        """Whether this node is the leader of the task's voters."""
        group = self.node.voting(self._group(task).keys)
        return group is not None and group.raft.is_leader

    async def linked(self) -> int:
        return sum(peer.state == "connected" for peer in self.node.known_peers())

    async def has(self, task: str) -> bool:
        return self.node.replica.store.worknodes.get(id_bytes(task)) is not None

    async def decide(self, task: str, times: int) -> list[float]:
        """Request *times* decisions about the task, and return their latencies in ms."""
        group, taken = self._group(task), []
        for _ in range(times):
            await trio.sleep(PAUSE_S)
            began_s = time.perf_counter()
            # A refusal is also a decision.
            with suppress(Conflict):
                await self.node.request(
                    lambda number: Decide(number, group.keys, group.lot, id_bytes(task), b"", True)
                )
            taken.append((time.perf_counter() - began_s) * 1e3)
        return taken

    async def claim(self, tasks: list[str]) -> list[float]:
        """Claim each task, and return the latencies in ms."""
        taken = []
        for task in tasks:
            await trio.sleep(PAUSE_S)
            began_s = time.perf_counter()
            found = await self.do("claim", {"node": task})
            taken.append((time.perf_counter() - began_s) * 1e3)
            assert found["claim"]["won"], f"{task} was claimed by nobody else"
        return taken

    async def decided(self, task: str) -> float:
        """Retry until a decision is made, and return its time."""
        while True:
            try:
                await self.decide(task, 1)
            except Unavailable:
                continue
            return time.monotonic()

    async def refused(self, task: str) -> tuple[float, int]:
        """Return the ms until a claim fails for lack of a majority, and the exit code."""
        began_s = time.perf_counter()
        try:
            await self.do("claim", {"node": task})
        except MeshError as error:
            return (time.perf_counter() - began_s) * 1e3, error.exit_code
        raise AssertionError("a minority has decided")

    def _group(self, task: str) -> Seat:
        record = self.node.replica.store.worknodes.get(id_bytes(task))
        assert record is not None
        return record.seats[-1]


async def _run(home: Path, ticket: str) -> None:
    if ticket:
        prepare_join(home, ticket, home.name, wall_ms())
    async with open_node(home, listen=LOOPBACK, mdns=False) as node:
        methods = _Methods(node, Context(node, is_running=True))
        print('"ready"', flush=True)
        while line := await trio.to_thread.run_sync(partial(sys.stdin.readline)):
            name, *arguments = json.loads(line)
            print(json.dumps(await getattr(methods, name)(*arguments)), flush=True)


if __name__ == "__main__":
    # The same settings as in `mesh up`.
    gc.set_threshold(*COLLECT_AFTER)
    trio.run(_run, Path(sys.argv[1]), sys.argv[2])
