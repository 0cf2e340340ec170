"""
The one handler of the soak and the search. It runs the program that is its task's input.

A program is a list of instructions, such as `[["step", 3], ["receive", None], ["restart"]]`. Each
instruction names a method of `Run`, and has its arguments. The methods are coroutines, which a
synchronous handler drives without an event loop.

A task's *key* is its name in the ledger. The tasks of its maps are `KEY.N`, and its subtasks
`KEY/N`.
"""

from __future__ import annotations

import asyncio
import inspect
import itertools
import random
import re
import tempfile
import time
from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from pathlib import Path
from typing import Any

import mesh
from tests.judging.ledger import Ledger, digest
from tests.judging.provider import Provider

#: What each step of a task with `is_paid` costs.
CALL_USD = 0.01
#: The message of the errors that a program raises by its own instructions.
PLANNED = "as the program asks"
#: How long the provider takes to refuse a request.
REFUSAL_S = 0.3

Program = list[list[Any]]
#: A task's input: its `key`, `type` and `program`, and perhaps `is_paid` and `emits`. A restart
#: adds the position `at`, the messages that the task has `got`, and the `trace` of its steps.
Job = dict[str, Any]
Result = dict[str, Any]


class Declined(Exception):
    """The bank has certainly not paid."""


def root_of(key: str) -> str:
    """Return the key of the task whose program has led to this one."""
    return re.split(r"[./]", key)[0]


def is_in_map(key: str) -> bool:
    """Whether the task belongs to a map, and so is not below the task that has created it."""
    return "." in key


def content(name: str, size: int) -> bytes:
    return random.Random(name).randbytes(size)


async def finished(value: Any) -> Any:
    """Return the result of a call that a synchronous handler makes without `await`."""
    return await value if inspect.isawaitable(value) else value


def drive(coroutine: Coroutine[Any, Any, Any]) -> Any:
    """Run a coroutine that never suspends."""
    try:
        coroutine.send(None)
    except StopIteration as end:
        return end.value
    raise AssertionError("a synchronous handler was suspended")


class Worker:
    """The handlers of one process, whose *life* is its name in the ledger."""

    def __init__(
        self,
        ledger: Ledger,
        life: str,
        *,
        planned: set[str] | None = None,
        provider: Provider | None = None,
        is_new: bool = False,
        is_stubborn: bool = False,
    ) -> None:
        """
        *planned* has the errors that were raised already. Workers may share that set.

        Only code that *is_new* knows the instruction `patch`. Code that *is_stubborn* swallows
        the `Stopped` of a request's `spend`, as agent frameworks do.
        """
        self.is_new = is_new
        self.is_stubborn = is_stubborn
        self.provider = provider or Provider()
        self.ledger = ledger
        self.planned = set() if planned is None else planned
        self._life = life
        self._numbers = itertools.count(1)

    async def handle(self, task: Any) -> Result:
        return await self._run(task, is_threaded=False).follow_program()

    def handle_in_thread(self, task: Any) -> Result:
        return drive(self._run(task, is_threaded=True).follow_program())

    def _run(self, task: Any, *, is_threaded: bool) -> Run:
        return Run(self, task, self.next_name(), is_threaded=is_threaded)

    def next_name(self) -> str:
        return f"{self._life}/{next(self._numbers)}"


class Run:
    """One call of a handler."""

    def __init__(self, worker: Worker, task: Any, name: str, *, is_threaded: bool) -> None:
        self.worker = worker
        self.task = task
        self.name = name
        self.is_threaded = is_threaded
        # All tasks of a schedule have the same input, or none.
        self.job = {"key": task.title, "type": "cron", "program": [["work", 0.2]]}
        self.job |= task.input or {}
        self.key = self.job["key"]
        self.at = self.job.get("at", 0)
        self.got = list(self.job.get("got", ()))
        #: For each step so far, the run that has performed it.
        self.trace = list(self.job.get("trace", ()))
        self.result: Result = {"key": self.key, "run": name}
        self._is_restarting = False
        self._has_swallowed_stop = False
        self._requests = 0

    def note(self, event: str, **facts: Any) -> None:
        self.worker.ledger.note(event, run=self.name, key=self.key, **facts)

    async def follow_program(self) -> Result:
        facts = {"type": self.job["type"], "task": self.task.id, "attempt": self.task.attempt}
        self.note("start", **facts, at=self.at, is_threaded=self.is_threaded)
        try:
            while self.at < len(self.job["program"]) and not self._is_restarting:
                method, *arguments = self.job["program"][self.at]
                await getattr(self, method)(*arguments)
                self.at += 1
        except BaseException as error:
            self.note("end", outcome=type(error).__name__, message=str(error)[:300])
            raise
        progress = {"got": self.got, "trace": self.trace}
        if self._is_restarting:
            # The run's end is noted first, as for a result, since the next part may begin at once.
            self.note("end", outcome="restarted")
            await finished(self.task.restart(self.job | progress | {"at": self.at}))
        self.result |= progress
        if self._has_swallowed_stop:
            # The mesh must discard this result, so the ledger gets no digest of it.
            self.note("end", outcome="Stopped")
        else:
            self.note("end", outcome="done", digest=digest(self.result), got=self.got)
        return self.result

    # The instructions.

    async def work(self, seconds: float) -> None:
        """Have an effect outside any step."""
        self.note("effect", step=f"work{self.at}", is_step=False)
        await self._pause(seconds)

    async def step(self, seconds: float) -> None:
        await self._perform(f"step{self.at}", seconds)

    async def request(self, seconds: float, is_last: bool = False) -> None:
        """Pay for a request to the provider, outside any step."""
        seconds += await self._call_provider()
        await self._pause(seconds)
        self._requests += 1
        # A stop does not end a run at its first `spend` outside a step.
        is_extra = self._requests == 2 or self._has_swallowed_stop
        self.note("spent", seconds=seconds, is_extra=is_extra)
        try:
            await finished(self.task.spend(cost=CALL_USD, last=is_last))
        except mesh.Stopped:
            if not self.worker.is_stubborn:
                raise
            self._has_swallowed_stop = True
        self.note("counted")

    async def request_in_step(self, seconds: float) -> None:
        await self._perform(f"request{self.at}", seconds, is_request=True)

    async def sleep(self, seconds: float) -> None:
        self.note("sleeps", at=self.at, seconds=seconds)
        await finished(self.task.sleep(seconds, name=f"sleep{self.at}"))
        self.note("woke", at=self.at)

    async def receive(self, timeout_s: float | None) -> None:
        self.note("listens", at=self.at, seconds=timeout_s)
        message = await finished(self.task.receive(timeout=timeout_s, name=f"receive{self.at}"))
        self.note("received", at=self.at, message=message, earlier=list(self.got))
        if message is not None:
            self.got.append(message)
            await self._perform(f"use {message}")

    async def confirm(self, timeout_s: float | None) -> None:
        # A yes must count only for the steps that have led to its question.
        question = f"Pay {self.key} at {self.at} after {digest(self.trace)}?"
        if await self._ask(question, timeout_s):
            await self._perform(f"pay{self.at}", question=question)

    async def refund(self) -> None:
        """Like `confirm`, but all such questions of a task have the same text."""
        if await self._ask(f"Refund {self.key}?", None):
            await self._perform(f"refund{self.at}")

    async def map(self, under: str, count: int, program: Program) -> None:
        jobs = [self._job(f"{self.key}.{self.at}.{number}", program) for number in range(count)]
        self.note("maps", at=self.at)
        results = await finished(self.task.map(f"map{self.at}", jobs, under=under))
        self.note("mapped", at=self.at)
        assert [result["key"] for result in results] == [job["key"] for job in jobs], results

    async def subtask(self, parent: str, program: Program) -> None:
        """Create a subtask below the task's `id` or its `address`, as *parent* says."""
        job = self._job(f"{self.key}/{self.at}", program)
        options = {"under": getattr(self.task, parent), "key": f"subtask{self.at}", "input": job}
        create = partial(self.task.mesh.create, title_of(job["key"]), **options)
        step = f"create{self.at}"
        try:
            await self._perform(step, action=create)
        except mesh.Denied as refusal:
            # A runner may not create a task with a key, and leaves the parent to other members.
            if "role runner" in str(refusal):
                self.note("left", step=step)
            raise

    async def attach(self, size: int) -> None:
        """Attach a file in a step, and make the result too large for one entry."""
        name = f"{self.key}.bin"

        async def attach() -> None:
            with tempfile.TemporaryDirectory() as folder:
                path = Path(folder) / name
                path.write_bytes(content(name, size))
                await finished(self.task.mesh.attach(self.task.id, path, name=name))

        await self._perform(f"attach{self.at}", action=attach)
        self.result["text"] = content(name, size).hex()

    async def stumble(self) -> None:
        """Fail one attempt."""
        await self._store(f"stumble{self.at}", partial(self._raise_once, RuntimeError))

    async def fail(self) -> None:
        """Fail the task, but not again after a redrive."""
        await self._raise_once(mesh.Fail)

    async def patch(self) -> None:
        """Make a step that a new version has added. Old code ignores it, so it is in no trace."""
        step = f"added{self.at}"

        async def perform() -> str:
            self.note("effect", step=step, is_step=True, patch=self.at)
            await self._pause(1)
            return self.name

        is_patched = self.worker.is_new and await finished(self.task.patched(step))
        if is_patched and await self._store(step, perform) == self.name:
            self.note("stored", step=step, at=self.at)

    async def pay(self, seconds: float, mishap: str | None = None) -> None:
        """
        Call a bank that has no idempotency key, in a step that runs at most once.

        With a *mishap*, the first call is `declined`, or its reply is `lost`.
        """
        name = f"{self.key} once{self.at}"

        async def call_bank(name: str) -> str:
            has_mishap = mishap is not None and self._is_first_time()
            if has_mishap and mishap == "declined":
                self.note("declined", name=name)
                raise Declined(PLANNED)
            self.note("pays", name=name)
            await self._pause(seconds)
            if has_mishap:
                raise ConnectionError(PLANNED)
            self.note("paid", name=name)
            return self.name

        def in_thread(name: str) -> str:
            return drive(call_bank(name))

        declare = mesh.step(name="{name}", once=True, no_effect=Declined)
        step = declare(in_thread if self.is_threaded else call_bank)
        try:
            self.note("receipt", name=name, value=await finished(step(name)))
        except ConnectionError:
            self.note("doubts", name=name)

    async def restart(self) -> None:
        self._is_restarting = True

    # What the instructions use.

    def _job(self, key: str, program: Program) -> Job:
        return {"key": key, "type": "plain", "program": program, "is_paid": self._is_paid}

    @property
    def _is_paid(self) -> bool:
        return self.job.get("is_paid", False)

    async def _pause(self, seconds: float) -> None:
        await finished((time.sleep if self.is_threaded else asyncio.sleep)(seconds))

    async def _ask(self, question: str, timeout_s: float | None) -> bool:
        self.note("asks")
        is_confirmed = await finished(self.task.confirm(question, timeout=timeout_s))
        self.note("hears")
        return is_confirmed

    async def _call_provider(self, step: str | None = None) -> float:
        """Raise the provider's refusal, or return for how many seconds the request hangs."""
        provider = self.worker.provider
        host = self.worker.ledger.stamp["host"]
        if error := provider.refusal(host, self.key, PLANNED):
            self.note("refused", step=step, status=getattr(error, "status_code", None))
            await self._pause(REFUSAL_S)
            raise error
        self.note("requests")
        return provider.hang_s(host)

    async def _raise_once(self, error: type[Exception]) -> None:
        if self._is_first_time():
            raise error(PLANNED)

    def _is_first_time(self) -> bool:
        place = f"{self.key} {self.at}"
        is_first = place not in self.worker.planned
        self.worker.planned.add(place)
        return is_first

    async def _perform(
        self,
        step: str,
        seconds: float = 0.3,
        action: Callable[[], Any] | None = None,
        *,
        is_request: bool = False,
        **facts: Any,
    ) -> None:
        """Make a step with an effect. Its value is the name of the run that has performed it."""

        async def perform() -> str:
            # A request that is refused has no effect.
            hang_s = await self._call_provider(step) if is_request else 0
            self.note("effect", step=step, is_step=True, after=self.trace, **facts)
            await self._emit(self.name[:2])
            await self._pause(seconds + hang_s)
            await self._emit(self.name[2:])
            if action:
                await finished(action())
            if self._is_paid:
                self.note("spent", seconds=seconds + hang_s)
                await finished(self.task.spend(cost=CALL_USD))
                self.note("counted")
            self.note("performed", step=step)
            return self.name

        performer = await self._store(step, perform)
        if performer == self.name:
            self.note("stored", step=step, at=self.at, after=self.trace)
        self.trace.append(performer)
        await self._emit({"after": step})

    async def _emit(self, value: object) -> None:
        if self.job.get("emits"):
            await finished(self.task.emit(value))

    async def _store(self, step: str, body: Callable[[], Awaitable[Any]]) -> Any:
        def in_thread() -> Any:
            return drive(body())

        # With the key in a step's name, a cluster's verdict says whose step was repeated.
        name = f"{self.key} {step}"
        return await finished(self.task.step(name, in_thread if self.is_threaded else body))


def title_of(key: str) -> str:
    """A slash in a title would read as a path."""
    return key.replace("/", "_")


def key_of(title: str) -> str:
    return title.replace("_", "/")
