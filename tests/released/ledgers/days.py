"""
`python days.py NAME`: the faults in a provider's ledger after one of its bad days, in virtual time.

Apart from the clock, it uses only the documented API. The statuses are those of
`tests.judging.provider`. Like the providers' clients, `call` tries a request three times.
"""

import json
import logging
import math
import sys
import tempfile
import time
from collections import Counter
from contextlib import suppress
from functools import partial
from random import Random
from types import SimpleNamespace

import trio
import trio.testing
from attrs import frozen

import mesh
from mesh.node import commit_thread

#: A day that lasts longer never ends.
DAY_S_MAX = 4 * 3_600
_TRIES = 3
_TIMEOUT_S = 30
_ERRORS = {
    "500": (500, "The server had an error while processing your request."),
    "502": (502, "<html>Bad gateway</html>"),
    "503": (503, "The engine is overloaded, please try again later."),
    "529": (529, "Overloaded"),
    "quota": (429, "You exceeded your current quota; check your plan and billing."),
    "limit": (429, "Rate limit reached on requests per min."),
    "credit": (400, "Your credit balance is too low to access the API."),
    "context": (400, "The maximum context is 128000 tokens, but your messages have {tokens}."),
}
_FIVE_MINUTES = ((10, 310),)
_FLAPPING = tuple((start, start + 35) for start in range(10, 600, 40))


@frozen(kw_only=True)
class Day:
    """
    Attributes:
        calls: The requests of each task.
        gap_s: Tasks arrive one by one, this far apart; with 0, as one batch.
        spans: The times of the trouble.
        errors: What requests then get: keys of `_ERRORS`, `reset` or `hang`.
        raises: What the handler then raises, after its paid requests.
        bad: The inputs that are too long for the model.
    """

    tasks: int = 120
    jobs: int = 10
    calls: int = 1
    gap_s: float = 0
    requests_per_minute: int = 0
    spans: tuple = ()
    errors: tuple = ()
    raises: type | None = None
    bad: range = range(0)


DAYS = {
    "good day": Day(),
    "rate limit": Day(jobs=50, requests_per_minute=60),
    "rate limit for agents": Day(tasks=60, jobs=50, calls=4, requests_per_minute=60),
    "outage": Day(spans=_FIVE_MINUTES, errors=("503",)),
    "outage with steady arrivals": Day(tasks=75, gap_s=2, spans=((10, 160),), errors=("503",)),
    "outage with rare arrivals": Day(tasks=25, gap_s=20, spans=_FIVE_MINUTES, errors=("503",)),
    "mixed errors": Day(spans=_FIVE_MINUTES, errors=("500", "502", "503", "reset")),
    "flapping": Day(spans=_FLAPPING, errors=("529",)),
    "no quota": Day(spans=((10, 490),), errors=("quota",)),
    "no credit": Day(spans=((10, 490),), errors=("credit",)),
    "timeouts": Day(spans=_FIVE_MINUTES, errors=("hang",)),
    "scattered bad inputs": Day(bad=range(7, 120, 20)),
    "bad inputs in a row": Day(bad=range(50, 65)),
    "bad inputs in an outage": Day(bad=range(7, 120, 20), spans=_FIVE_MINUTES, errors=("503",)),
    "a bug for five minutes": Day(spans=_FIVE_MINUTES, raises=KeyError),
    "database down": Day(spans=_FIVE_MINUTES, raises=ConnectionRefusedError),
}


class APIConnectionError(Exception):
    pass


class APITimeoutError(APIConnectionError):
    pass


class APIStatusError(Exception):
    def __init__(self, status_code, text, headers):
        super().__init__(f"Error code: {status_code} - {text}")
        self.status_code = status_code
        self.response = SimpleNamespace(status_code=status_code, headers=headers)


class Provider:
    """A request takes 1 to 3 s. The rate limit lets ten seconds' requests through at once."""

    def __init__(self, day):
        #: The answered requests, by input.
        self.paid = Counter()
        self._day = day
        self._random = Random(0)
        self._began_s = trio.current_time()
        self._tokens = math.inf
        self._filled_s = self._began_s

    @property
    def is_troubled(self):
        now_s = trio.current_time() - self._began_s
        return any(start_s <= now_s < end_s for start_s, end_s in self._day.spans)

    def _admits(self):
        per_s = self._day.requests_per_minute / 60
        if not per_s:
            return True
        refilled = self._tokens + (trio.current_time() - self._filled_s) * per_s
        self._tokens = min(refilled, 10 * per_s)
        self._filled_s = trio.current_time()
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True

    def _error(self, number):
        if self._day.errors and self.is_troubled:
            return self._random.choice(self._day.errors)
        if number in self._day.bad:
            return "context"
        return None if self._admits() else "limit"

    async def request(self, number):
        error = self._error(number)
        if error is None:
            self.paid[number] += 1
            await trio.sleep(self._random.uniform(1, 3))
            return
        await trio.sleep(_TIMEOUT_S if error == "hang" else 0.1)
        if error == "hang":
            raise APITimeoutError("Request timed out.")
        if error == "reset":
            raise APIConnectionError("Connection error.")
        status, text = _ERRORS[error]
        headers = {"retry-after": "1"} if error == "limit" else {}
        raise APIStatusError(status, text.format(tokens=130_000 + number), headers)

    async def call(self, number):
        for tries in range(1, _TRIES + 1):
            try:
                return await self.request(number)
            except (APIConnectionError, APIStatusError) as error:
                if tries == _TRIES or getattr(error, "status_code", None) == 400:
                    raise
            await trio.sleep(0.5 * tries)
        return None


async def submit(m, day):
    """Return the inputs whose tasks are done."""
    if not day.gap_s:
        outcomes = m.map(range(day.tasks), under="/Work", key="day")
        return {it.input async for it in outcomes if it.stage == "done"}
    tasks, done = [], set()
    for number in range(day.tasks):
        tasks.append(await m.create("Task", under="/Work", input=number))
        await trio.sleep(day.gap_s)
    for number, task in enumerate(tasks):
        with suppress(mesh.TaskFailed):
            await m.result(task)
            done.add(number)
    return done


async def play(day, home):
    """Return the day's faults."""
    provider, done = Provider(day), None

    async def handler(task):
        for _ in range(day.calls):
            await provider.call(task.input)
        if day.raises and provider.is_troubled:
            raise day.raises("label")

    async with mesh.open_node(home, mdns=False, listen=[]) as m, trio.open_nursery() as nursery:
        nursery.start_soon(partial(m.serve, handler, under="/Work", jobs=day.jobs))
        with trio.move_on_after(DAY_S_MAX):
            done = await submit(m, day)
        nursery.cancel_scope.cancel()
    if done is None:
        return ["it never ends"]
    faults = []
    if set(range(day.tasks)) - set(day.bad) - done:
        faults.append("a sound task fails")
    if provider.paid.total() > day.calls * len(done):
        faults.append("a paid request is wasted")
    if provider.paid.total() > 2 * day.calls * day.tasks:
        faults.append("the bill is more than doubled")
    return faults


def virtual_clock():
    """Return a clock for trio that the module `time` follows. It stands while a thread works."""
    clock = trio.testing.MockClock(autojump_threshold=0)
    wall_s, monotonic_s = time.time() + 1, time.monotonic()
    time.time = lambda: wall_s + clock.current_time()
    time.time_ns = lambda: int(time.time() * 1e9)
    time.monotonic = lambda: monotonic_s + clock.current_time()
    in_thread, threads = trio.to_thread.run_sync, 0

    async def run_sync(*arguments, **options):
        nonlocal threads
        threads += 1
        clock.autojump_threshold = math.inf
        try:
            return await in_thread(*arguments, **options)
        finally:
            threads -= 1
            clock.autojump_threshold = math.inf if threads else 0

    async def commit_at_once(_, commit, *arguments):
        await trio.lowlevel.cancel_shielded_checkpoint()
        return commit(*arguments)

    trio.to_thread.run_sync = run_sync
    commit_thread.Worker.__call__ = commit_at_once
    return clock


if __name__ == "__main__":
    logging.getLogger("mesh").setLevel(logging.CRITICAL)
    with tempfile.TemporaryDirectory() as folder:
        with mesh.init(home=f"{folder}/home", mdns=False, listen=[]) as session:
            session.create("Work", kind="swarm")
        found = trio.run(play, DAYS[sys.argv[1]], f"{folder}/home", clock=virtual_clock())
    print(json.dumps({sys.argv[1]: found}))
