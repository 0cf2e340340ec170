"""
The systems that run tiny tasks. Each has a process of its own, in an empty folder.

    python -m tests.bench.tiny_systems NAME

The process reads lines such as `batch 300`, and answers each with the wall time of one task or
step. The mesh's version is whichever the process imports, so import no helper that needs today's.
"""

from __future__ import annotations

import os
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from tests.waiting import wait_until

_JOBS: Final = 20
_WAIT_S_MAX: Final = 150
_MESH: Final = (sys.executable, "-m", "cli", "--home", "home")


class System(NamedTuple):
    """How to run a batch of inputs, one input, and one task with a number of steps."""

    batch: Callable[[list[Any]], list[Any]]
    single: Callable[[Any], Any]
    steps: Callable[[int], object] | None = None


def double(value: dict[str, int]) -> dict[str, int]:
    return {"n": 2 * value["n"]}


def text(number: int) -> str:
    return f"{number:200}"


def _handle(task: Any) -> Any:
    if "steps" not in task.input:
        return double(task.input)
    for number in range(task.input["steps"]):
        task.step("call", text, number)
    return None


async def _handle_async(task: Any) -> Any:
    async def call(number: int) -> str:
        return text(number)

    if "steps" not in task.input:
        return double(task.input)
    for number in range(task.input["steps"]):
        await task.step("call", call, number)
    return None


def _submitter(m: Any, read: Callable[[Any], Any] = lambda result: result) -> System:
    def batch(inputs: list[Any]) -> list[Any]:
        outcomes = sorted(m.map(inputs), key=lambda done: done.index)
        m.ask("search", text="nosuchword")
        return [read(done.result) for done in outcomes]

    def single(value: Any) -> Any:
        return read(m.result(m.create("one", input=value)))

    return System(batch, single, lambda count: single({"steps": count}))


def _serve(m: Any) -> None:
    m.serve(_handle, under="/", jobs=_JOBS)


def _serve_async(backend: str, _: Any) -> None:
    import anyio

    import mesh

    async def serve() -> None:
        async with mesh.connect(home="home") as m:
            await m.serve(_handle_async, under="/", jobs=_JOBS)

    anyio.run(serve, backend=backend)


@contextmanager
def _mesh(serve: Callable[[Any], None] = _serve) -> Iterator[System]:
    import mesh

    with mesh.init(home="home", listen=[], mdns=False) as m:
        threading.Thread(target=serve, args=(m,), daemon=True).start()
        yield _submitter(m)


@contextmanager
def _separate_node() -> Iterator[Any]:
    import mesh

    subprocess.run([*_MESH, "init"], check=True, capture_output=True)
    with _running(*_MESH, "up", "--foreground", "--listen", "127.0.0.1:0", "--no-mdns"):
        wait_until(lambda: not subprocess.run([*_MESH, "health"], check=False).returncode, "a node")
        with mesh.connect(home="home") as m:
            yield m


@contextmanager
def _mesh_up() -> Iterator[System]:
    with _separate_node() as m:
        threading.Thread(target=_serve, args=(m,), daemon=True).start()
        yield _submitter(m)


@contextmanager
def _mesh_work() -> Iterator[System]:
    script = """echo $((2 * $(tr -cd 0-9 < "$MESH_INPUT_FILE")))"""
    work = ("work", "--under", "/", "--jobs", str(_JOBS), "--no-keep-awake")
    with _separate_node() as m, _running(*_MESH, *work, "--", "sh", "-c", script):
        yield _submitter(m, lambda printed: {"n": int(printed)})._replace(steps=None)


def _celery_app() -> tuple[Any, Any]:
    from celery import Celery

    url = f"redis+socket://{Path('redis').absolute()}"
    app = Celery(broker=url, backend=url)
    app.conf.update(task_acks_late=True, worker_prefetch_multiplier=0)
    return app, app.task(double, name="double")


def consume() -> None:
    _celery_app()[0].worker_main(["worker", "--pool=threads", f"--concurrency={_JOBS}"])


@contextmanager
def _running(*command: str) -> Iterator[None]:
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as process:
        try:
            yield
        finally:
            process.kill()


@contextmanager
def _celery() -> Iterator[System]:
    def batch(inputs: list[Any]) -> list[Any]:
        return [sent.get(timeout=_WAIT_S_MAX) for sent in [*map(task.delay, inputs)]]

    socket = Path("redis").absolute()
    durable = ("--appendonly", "yes", "--appendfsync", "always")
    with _running("redis-server", "--port", "0", "--unixsocket", str(socket), *durable):
        wait_until(socket.exists, "Redis")
        _, task = _celery_app()
        with _running(sys.executable, "-c", f"from {__spec__.name} import consume; consume()"):
            yield System(batch, lambda value: batch([value])[0])


@contextmanager
def _dbos() -> Iterator[System]:
    from dbos import DBOS

    def agent(count: int) -> None:
        for number in range(count):
            step(number)

    def batch(inputs: list[Any]) -> list[Any]:
        return [sent.get_result() for sent in [queue.enqueue(workflow, it) for it in inputs]]

    DBOS(config={"name": "bench", "system_database_url": "sqlite:///dbos.db", "log_level": "ERROR"})
    step, workflow, steps = DBOS.step()(text), DBOS.workflow()(double), DBOS.workflow()(agent)
    DBOS.launch()
    try:
        queue = DBOS.register_queue("jobs", worker_concurrency=_JOBS, polling_interval_sec=0.1)
        yield System(batch, lambda value: batch([value])[0], steps)
    finally:
        DBOS.destroy()


_SYSTEMS: Final = {
    "mesh": _mesh,
    "mesh asyncio": partial(_mesh, partial(_serve_async, "asyncio")),
    "mesh trio": partial(_mesh, partial(_serve_async, "trio")),
    "mesh up": _mesh_up,
    "mesh work": _mesh_work,
    "celery": _celery,
    "dbos": _dbos,
}


def _wall_s(system: System, work: str, count: int) -> float | None:
    """Return the wall time of one task or step; None if the system cannot do that *work*."""
    inputs = [{"n": n} for n in range(count)]
    if work == "single":
        times_s = []
        for value in inputs:
            began_s = time.perf_counter()
            assert system.single(value) == double(value)
            times_s.append(time.perf_counter() - began_s)
        return statistics.median(times_s)
    began_s = time.perf_counter()
    if work == "batch":
        assert system.batch(inputs) == [*map(double, inputs)]
    elif system.steps is None:
        return None
    else:
        system.steps(count)
    return (time.perf_counter() - began_s) / count


def main(name: str) -> None:
    # A system's own output must not get among the answers.
    answers = os.fdopen(os.dup(sys.stdout.fileno()), "w", buffering=1)
    os.dup2(sys.stderr.fileno(), sys.stdout.fileno())
    with answers, _SYSTEMS[name]() as system:
        for work, count in map(str.split, sys.stdin):
            print(_wall_s(system, work, int(count)) or "", file=answers)


if __name__ == "__main__":
    main(sys.argv[1])
