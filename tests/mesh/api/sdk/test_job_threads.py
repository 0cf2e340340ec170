"""Short handlers share a thread, and one that blocks holds up no other."""

from __future__ import annotations

import threading
from concurrent.futures import CancelledError

import anyio
import pytest
import trio.lowlevel

from mesh.api.sdk.process.job_threads import JobThreads

on_each_loop = pytest.mark.parametrize("backend", ["asyncio", "trio"])


def released_in_order(backend, wait_s):
    """Run forty short jobs, and two that wait for the news of them all."""
    may_end = threading.Event()
    ended = []

    async def run(threads, name):
        ended.append(await threads.run(lambda: name if name != "slow" else may_end.wait(wait_s)))
        if len(ended) == 40:
            may_end.set()

    async def main():
        threads = JobThreads()
        async with threads.running(), anyio.create_task_group() as group:
            for name in [*range(20), "slow", *range(20), "slow"]:
                group.start_soon(run, threads, name)

    anyio.run(main, backend=backend)
    return [it is True for it in ended] == [False] * 40 + [True] * 2


@on_each_loop
def test_a_blocked_job_delays_neither_the_next_nor_the_news_of_an_earlier_one(backend):
    assert released_in_order(backend, 30)


def test_a_thread_that_leaves_the_next_job_waiting_is_found(monkeypatch):
    start, started = JobThreads._recruit, []

    def only_once(threads):
        if not started:
            started.append(start(threads))

    monkeypatch.setattr(JobThreads, "_recruit", only_once)
    assert not released_in_order("trio", 0.1)


@on_each_loop
def test_a_thread_gets_the_result_or_error_of_its_call_until_the_end(backend):
    async def fail():
        raise KeyError("lost")

    def job(threads):
        with pytest.raises(KeyError, match="lost"):
            threads.call(fail)
        return threads.call(lambda: anyio.to_thread.run_sync(int, "7"))

    async def main():
        threads = JobThreads()
        async with threads.running():
            assert await threads.run(lambda: job(threads)) == 7
            with pytest.raises(RuntimeError, match="event loop"):
                threads.call(fail)
        with pytest.raises(CancelledError):
            await anyio.to_thread.run_sync(threads.call, fail)

    anyio.run(main, backend=backend)


@on_each_loop
def test_a_job_for_which_there_is_no_thread_fails_and_never_runs(backend, monkeypatch):
    calls = []

    def refuse(*_):
        raise RuntimeError("can't start new thread")

    async def main():
        threads = JobThreads()
        async with threads.running():
            with monkeypatch.context() as patch, pytest.raises(RuntimeError, match="new thread"):
                patch.setattr(trio.lowlevel, "start_thread_soon", refuse)
                await threads.run(lambda: calls.append("first"))
            await threads.run(lambda: calls.append("second"))

    anyio.run(main, backend=backend)
    assert calls == ["second"]
