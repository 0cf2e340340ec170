"""The node's own agents, which run the reference load through its socket in real time."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any

import trio
from attrs import define, field

import mesh
from mesh.api.sdk.work import Task
from mesh.storage import Home
from tests.bench.capacity import workload
from tests.bench.capacity.workload import RESULT_BYTES, TASK_S, TITLE_BYTES, text

_Report = Callable[[int], Awaitable[object]]


@define
class _Lines:
    """A client with one persistent JSON Lines connection, the cheapest way to call a node."""

    stream: trio.SocketStream
    session: str

    async def ask(self, operation: str, **arguments: Any) -> Any:
        request = {"op": operation, "arguments": {"session": self.session, **arguments}}
        await self.stream.send_all(json.dumps(request).encode() + b"\n")
        line = b""
        while not line.endswith(b"\n"):
            if not (data := await self.stream.receive_some()):
                raise ConnectionError("the node closed an agent's connection")
            line += data
        response = json.loads(line)
        if "error" in response:
            raise RuntimeError(f"{operation}: {response['error']}")
        return response["data"]


@define
class Agents:
    """
    The local agents and their measurements, each a pair of start time and duration in seconds.

    Attributes:
        report_s: The time between an agent's reports, of which the SDK drops most.
        uses_sdk: Use the Python SDK, which connects for each call and watches its claim.
    """

    home: Path
    project: str
    seconds: float
    report_s: float
    uses_sdk: bool
    delays: list[tuple[float, float]] = field(factory=list)
    claims: list[tuple[float, float]] = field(factory=list)
    _start_s: float = 0.0
    _started: trio.Event = field(factory=trio.Event)

    def start(self, start_s: float) -> None:
        self._start_s = start_s
        self._started.set()

    def _elapsed_s(self) -> float:
        return trio.current_time() - self._start_s

    @asynccontextmanager
    async def _connect(self, agent: int) -> AsyncIterator[Any]:
        session = workload.session(agent)
        if self.uses_sdk:
            async with mesh.connect(home=self.home, session=session) as client:
                yield client
        else:
            async with await trio.open_unix_socket(Home(self.home).find_socket()) as stream:
                yield _Lines(stream, session)

    async def build_indexes(self) -> None:
        """Have the node index the existing tasks, which it would otherwise do under load."""
        async with self._connect(0) as client:
            await client.ask("search", text="no such task")

    async def run(self, agent: int, task_status: trio.TaskStatus[None]) -> None:
        """Claim a first task, wait for `start`, and work until the time is up."""
        done_s, phase = workload.phases(0)[agent]
        async with self._connect(agent) as client:
            task = await self._take(client)
            task_status.started()
            await self._started.wait()
            due_s = phase * self.report_s
            while True:
                async with self._hold(client, task) as report:
                    await self._report(report, due_s, done_s)
                    await trio.sleep_until(self._start_s + min(done_s, self.seconds))
                    if done_s >= self.seconds:
                        # Leaving the block would finish the task.
                        await trio.sleep_forever()
                    await client.ask(
                        "done", node=task["id"], result=text(RESULT_BYTES), answer="short"
                    )
                task = await self._take(client)
                due_s, done_s = self._elapsed_s(), done_s + TASK_S

    async def _take(self, client: Any) -> Any:
        await client.ask("create", title=text(TITLE_BYTES), under=self.project, answer="short")
        began_s = self._elapsed_s()
        task = await client.ask("ready", claim=True, under=self.project, answer="short")
        if self._started.is_set():
            self.claims.append((began_s, self._elapsed_s() - began_s))
        assert task is not None, "every agent creates a task before it claims one"
        return task

    @asynccontextmanager
    async def _hold(self, client: Any, task: Any) -> AsyncIterator[_Report]:
        """Work on a claimed task. Yield the function that reports its progress."""
        if self.uses_sdk:
            async with Task(task, client) as held:
                yield held.report
        else:
            report = partial(client.ask, "progress", node=task["id"], answer="short")
            yield lambda percent: report(percent=percent)

    async def _report(self, report: _Report, due_s: float, done_s: float) -> None:
        while due_s < min(done_s, self.seconds):
            await trio.sleep_until(self._start_s + due_s)
            percent = workload.percent(done_s - due_s)
            try:
                await report(percent)
            finally:
                # A call that is still unanswered at the end counts with its delay so far.
                self.delays.append((due_s, self._elapsed_s() - due_s))
            due_s += self.report_s
