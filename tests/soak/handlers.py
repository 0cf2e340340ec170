"""The user's code on each host: a handler for each type of task, and calls beside the session's."""

from __future__ import annotations

import asyncio
import itertools
import random
import tempfile
import time
import traceback
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any

from mesh import MeshError
from tests.soak.ledger import Ledger, digest
from tests.soak.service import ASYNC, CALL_USD, COMMANDS, JOBS, MESSAGES, THREADS, WORK

#: Longer than any one step, and shorter than some runs.
GRACE_S = 5
STEPS = 4

Result = dict[str, Any]


def content(name: str, size: int) -> bytes:
    return random.Random(name).randbytes(size)


async def reply(call: dict[str, Any], *owners: Any) -> dict[str, Any]:
    """Call the method of the first of *owners* that has it, and return the value or the error."""
    try:
        owner = next(owner for owner in owners if hasattr(owner, call["method"]))
        return {"value": await getattr(owner, call["method"])(*call["args"], **call["options"])}
    except MeshError as error:
        return {"error": type(error).__name__, "message": f"{error.message} | {error.hint}"}
    except Exception:  # noqa: BLE001 - a checker reports it
        return {"error": "Unexpected", "message": traceback.format_exc()}


class Client:
    """The calls that need more than one method of the *session*."""

    def __init__(self, session: Any) -> None:
        self.session = session

    async def create_folders(self) -> None:
        for path in (WORK, ASYNC, THREADS, COMMANDS):
            parent, _, name = path.rpartition("/")
            await self.session.create(name, kind="folder", under=parent or None, key=name)

    async def map(self, inputs: list[Result], **options: Any) -> dict[str, tuple[str, Any]]:
        outcomes = self.session.map(inputs, **options)
        return {outcome.input["key"]: (outcome.id, outcome.result) async for outcome in outcomes}

    async def attach_content(self, item: str, name: str, size: int) -> Any:
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder) / name
            path.write_bytes(content(name, size))
            return await self.session.attach(item, path, name=name)

    async def is_file_whole(self, file: str, name: str, size: int) -> bool:
        with tempfile.TemporaryDirectory() as folder:
            path = Path(folder) / name
            await self.session.file_get(file, path, wait=20)
            return path.read_bytes() == content(name, size)


class Worker:
    """The two loops of one process, whose *life* is its name in the ledger."""

    def __init__(self, client: Client, ledger: Ledger, life: str) -> None:
        self.client = client
        self.ledger = ledger
        self._life = life
        self._numbers = itertools.count(1)

    async def serve(self) -> None:
        serve = partial(self.client.session.serve, jobs=JOBS, replay=True, grace=GRACE_S)
        await asyncio.gather(
            serve(self.handle, under=ASYNC), serve(self.handle_in_thread, under=THREADS)
        )

    async def handle(self, task: Any) -> Result:
        with self._run(task) as run:
            run.result = await getattr(run, run.job["type"])()
        # The run's end is noted first, as for a result, since the next part may begin at once.
        if run.next_job is not None:
            await task.restart(run.next_job)
        return run.result

    def handle_in_thread(self, task: Any) -> Result:
        with self._run(task) as run:
            run.result = run.threaded()
        return run.result

    @contextmanager
    def _run(self, task: Any) -> Iterator[Run]:
        run = Run(self, task, f"{self._life}/{next(self._numbers)}")
        run.note("start", type=run.job["type"], task=task.id, attempt=task.attempt)
        try:
            yield run
        except BaseException as error:
            run.note("end", outcome=type(error).__name__, message=str(error)[:300])
            raise
        if run.next_job is not None:
            run.note("end", outcome="restarted")
        else:
            run.note("end", outcome="done", digest=digest(run.result), got=run.result.get("got"))


class Run:
    """One call of a handler. Each type of task is a method."""

    def __init__(self, worker: Worker, task: Any, name: str) -> None:
        self.worker = worker
        self.task = task
        self.name = name
        # A schedule's task has no input.
        self.job = task.input or {"type": "cron", "key": task.title}
        self.key = self.job["key"]
        self.seconds = self.job.get("seconds", 0.2)
        self.result: Result = {}
        #: The input with which the task is to restart, instead of ending with `result`.
        self.next_job: Result | None = None

    def note(self, event: str, **facts: Any) -> None:
        self.worker.ledger.note(event, run=self.name, key=self.key, **facts)

    async def step(
        self, name: str, seconds: float = 0.3, action: Callable[[], Awaitable[Any]] | None = None
    ) -> str:
        """Make a step whose value is the name of the run that has performed it."""

        async def perform() -> str:
            self.note("effect", step=name)
            await asyncio.sleep(seconds)
            if action:
                await action()
            return self.name

        return self._note_if_stored(name, await self.task.step(name, perform))

    def step_in_thread(self, name: str) -> str:
        def perform() -> str:
            self.note("effect", step=name)
            time.sleep(self.seconds)
            return self.name

        return self._note_if_stored(name, self.task.step(name, perform))

    def _note_if_stored(self, step: str, performer: str) -> str:
        if performer == self.name:
            self.note("stored", step=step)
        return performer

    async def plain(self) -> Result:
        await asyncio.sleep(self.seconds)
        return {"run": self.name}

    # These types differ only in how and where their tasks are created.
    cron = rated = exclusive = keyed = plain

    async def steps(self) -> Result:
        return {"steps": [await self.step(f"s{number}", self.seconds) for number in range(STEPS)]}

    def threaded(self) -> Result:
        return {"steps": [self.step_in_thread(f"s{number}") for number in range(STEPS)]}

    async def parent(self) -> Result:
        children = [{"type": "plain", "key": f"{self.key}.{number}"} for number in range(2)]
        await self.step("before")
        return {"children": await self.task.map("children", children, under=f"{ASYNC}/children")}

    async def sleeper(self) -> Result:
        await self.step("before")
        self.note("sleeps", seconds=self.job["sleep_s"])
        await self.task.sleep(self.job["sleep_s"])
        return {"after": await self.step("after")}

    async def inbox(self) -> Result:
        got = []
        for _ in MESSAGES:
            got.append(await self.task.receive())
            await self.step(f"use {got[-1]}")
        return {"got": got}

    async def chat(self) -> Result:
        """Like `inbox`, with each message in a part of its own."""
        got = [*self.job.get("got", ()), await self.task.receive(name="message")]
        await self.step(f"use {got[-1]}")
        if len(got) < len(MESSAGES):
            self.next_job = {**self.job, "got": got}
        return {"got": got}

    async def refund(self) -> Result:
        quote = await self.step("quote")
        question = f"Pay {self.key} as quoted by {quote}?"
        if await self.task.confirm(question):
            await self.step(question)
        return {"quote": quote}

    async def large(self) -> Result:
        name = f"{self.key}.bin"
        attach = partial(self.worker.client.attach_content, self.task.id, name, 100_000)
        await self.step("attach", action=attach)
        return {"run": self.name, "text": content(name, 60_000).hex()}

    async def paid(self) -> Result:
        async def call_model() -> None:
            self.note("spent", usd=CALL_USD)
            await self.task.spend(cost=CALL_USD)

        return {"calls": [await self.step(f"call {number}", 1, call_model) for number in range(3)]}
