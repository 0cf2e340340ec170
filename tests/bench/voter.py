"""
One voter as a process of its own, which does what it is told on its standard input.

Each line is a JSON array of a word and its arguments; the answer is a line, too. Times are taken
here, where the asking agent is.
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
from mesh.worknode.text import id_bytes
from tests.bench.members import LOOPBACK

#: Between two questions: each comes in an idle moment.
PAUSE_S = 0.01


@define
class Voter:
    """The process, as the one that has started it sees it."""

    home: Path
    process: subprocess.Popen[str]

    @classmethod
    def start(cls, home: Path, ticket: str = "") -> Voter:
        """Run the node in *home*, which the *ticket* makes if it is not there yet."""
        command = [sys.executable, "-m", "tests.bench.voter", str(home), ticket]
        pipe = subprocess.PIPE
        voter = cls(home, subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True))
        assert voter.hear() == "ready"
        return voter

    def say(self, *words: Any) -> None:
        assert self.process.stdin is not None
        self.process.stdin.write(json.dumps(words) + "\n")
        self.process.stdin.flush()

    def hear(self) -> Any:
        assert self.process.stdout is not None
        line = self.process.stdout.readline()
        assert line, f"the voter in {self.home} has ended"
        return json.loads(line)

    def ask(self, *words: Any) -> Any:
        self.say(*words)
        return self.hear()

    def do(self, operation: str, **given: Any) -> Any:
        return self.ask("do", operation, given)

    def kill(self) -> None:
        """As the loss of its power; the disk stays."""
        self.process.kill()
        self.process.communicate()

    def stop(self) -> None:
        """In good order."""
        self.process.communicate()


@define
class _Asked:
    """What the process does when it is told to."""

    node: Node
    context: Context

    async def do(self, operation: str, given: dict[str, Any]) -> Any:
        await self.node.settled()
        return await perform(self.context, OPERATIONS[operation], {"session": None, **given})

    async def leads(self, task: str) -> bool:
        """Whether this voter leads those of the task."""
        group = self.node.voting(self._group(task).keys)
        return group is not None and group.raft.is_leader

    async def linked(self) -> int:
        return sum(peer.state == "connected" for peer in self.node.known_peers())

    async def has(self, task: str) -> bool:
        return self.node.replica.store.worknodes.get(id_bytes(task)) is not None

    async def decide(self, task: str, times: int) -> list[float]:
        """How long each of so many decisions about the task took, in ms."""
        group, taken = self._group(task), []
        for _ in range(times):
            await trio.sleep(PAUSE_S)
            began_s = time.perf_counter()
            # That somebody else has it is a decision, too.
            with suppress(Conflict):
                await self.node.request(
                    lambda number: Decide(number, group.keys, group.lot, id_bytes(task), b"", True)
                )
            taken.append((time.perf_counter() - began_s) * 1e3)
        return taken

    async def claim(self, tasks: list[str]) -> list[float]:
        """How long the claim of each took, in ms."""
        taken = []
        for task in tasks:
            await trio.sleep(PAUSE_S)
            began_s = time.perf_counter()
            found = await self.do("claim", {"node": task})
            taken.append((time.perf_counter() - began_s) * 1e3)
            assert found["claim"]["won"], f"{task} was claimed by nobody else"
        return taken

    async def decided(self, task: str) -> float:
        """When the next decision was made, however often it has to be asked for."""
        while True:
            try:
                await self.decide(task, 1)
            except Unavailable:
                continue
            return time.monotonic()

    async def refused(self, task: str) -> tuple[float, int]:
        """How long it took to hear that there is no majority, in ms, and the exit code."""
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
        asked = _Asked(node, Context(node, is_running=True))
        print('"ready"', flush=True)
        while line := await trio.to_thread.run_sync(partial(sys.stdin.readline)):
            word, *arguments = json.loads(line)
            print(json.dumps(await getattr(asked, word)(*arguments)), flush=True)


if __name__ == "__main__":
    # As every node does.
    gc.set_threshold(*COLLECT_AFTER)
    trio.run(_run, Path(sys.argv[1]), sys.argv[2])
