"""
Three real hosts serve 200 customers, who each have a schedule and a backlog of slow tasks.

Each customer sends one chat message. Then the host that has stated the schedules and `on_failure`
is killed, and replaced by the commands of the guide. Orders fail before, during and after that.
All figures come from the handlers' ledger.
"""

from __future__ import annotations

import asyncio
import logging
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

import mesh
from tests.bench.capacity.nodes import CURRENT, Node, environment, wait_until
from tests.bench.measure import Results, Row, percentile

TENANTS: Final = [f"c{number}" for number in range(200)]
_BACKLOG: Final = 5
_ORDERS: Final = 10
_CHAT_PERIOD_S: Final = 0.15
_SYNC_PERIOD_S: Final = 40
#: Longer than a takeover from the dead host.
_PATIENCE_S: Final = 180

app = mesh.App("Service")


def _note(*words: object) -> None:
    with Path(os.environ["LEDGER"]).open("a") as ledger:
        print(*words, file=ledger)


@app.handler(agents_max=8, tenant_max=2)
async def index(task: mesh.Task, document: int) -> None:
    await asyncio.sleep(10)


@app.handler
async def chat(task: mesh.Task, sent_s: float) -> None:
    _note("chat", task.id, time.time() - sent_s)


@app.handler
async def sync(task: mesh.Task, tenant: str) -> None:
    _note("sync", tenant, time.time())


@app.handler
async def sell(task: mesh.Task, order: int) -> None:
    raise mesh.Fail("out of stock")


@sell.on_failure
async def refund(task: mesh.Task, order: int, failure: mesh.Failure) -> None:
    _note("refund", order, time.time())


class _Trial:
    def __init__(self, folder: Path, stack: ExitStack) -> None:
        self.folder = folder
        self.stack = stack
        self.ledger = folder / "ledger"
        self.ledger.touch()
        self.founder = Node(folder / "a")
        self.founder.run("init", "--name", "acme", "--node-name", "a")
        stack.enter_context(self.founder.running())
        self.m = stack.enter_context(mesh.connect(home=self.founder.home))
        self.orders = 0

    def join(self, name: str) -> Node:
        (ticket,) = self.founder.run("invite", "--role", "root")["tickets"]
        node = Node(self.folder / name)
        self.stack.enter_context(node.running("join", ticket, "--name", name))
        node.run("sync", "--wait")
        return node

    def work(self, node: Node) -> subprocess.Popen[bytes]:
        return self.stack.enter_context(_worker(node, self.ledger))

    def order(self) -> None:
        for tenant in TENANTS[:_ORDERS]:
            sell.submit(self.m, self.orders, tenant=tenant)
            self.orders += 1

    def noted(self, event: str) -> list[tuple[str, float]]:
        lines = map(str.split, self.ledger.read_text().splitlines())
        return [(subject, float(value)) for name, subject, value in lines if name == event]

    def since(self, event: str, since_s: float) -> set[str]:
        return {subject for subject, at_s in self.noted(event) if at_s > since_s}


@contextmanager
def _worker(node: Node, ledger: Path) -> Iterator[subprocess.Popen[bytes]]:
    command = [sys.executable, "-m", __name__, str(node.home)]
    with subprocess.Popen(command, env=environment(CURRENT) | {"LEDGER": str(ledger)}) as process:
        try:
            yield process
        finally:
            process.kill()


def _open(trial: _Trial) -> list[int]:
    """Start the service, and return the processes of the host that has stated everything."""
    b, c = trial.join("b"), trial.join("c")
    with mesh.connect(home=c.home) as m:
        m.set_tenants(app.swarm(m), running=3)
        c.run("update", "/Service", "--majority-of", "a,b,c")
        worker = trial.work(c)
        wait_until(lambda: trial.m.ask("trigger_list"), "the trigger of on_failure")
        for tenant in TENANTS:
            sync.schedule(m, f"every {_SYNC_PERIOD_S}s", tenant, tenant=tenant)
            index.submit_many(m, range(_BACKLOG), tenant=tenant)
    trial.work(trial.founder)
    trial.work(b)
    wait_until(lambda: len(trial.since("sync", 0)) > len(TENANTS) / 2, "the first schedules")
    return [c.pid, worker.pid]


def _replace(trial: _Trial, dead: list[int]) -> None:
    trial.order()
    for pid in dead:
        os.kill(pid, signal.SIGKILL)
    trial.order()
    trial.work(trial.join("d"))
    trial.founder.run("update", "/Service", "--majority-of", "a,b,d")
    trial.founder.run("revoke", "c", "--schedules", "keep", "--reason", "has died", "--yes")
    trial.order()


def run_benchmark() -> Results:
    with tempfile.TemporaryDirectory(prefix="bench-") as folder, ExitStack() as stack:
        trial = _Trial(Path(folder), stack)
        doomed = _open(trial)
        for tenant in TENANTS:
            chat.submit(trial.m, time.time(), tenant=tenant)
            time.sleep(_CHAT_PERIOD_S)
        wait_until(lambda: len(trial.noted("chat")) >= len(TENANTS), "the chats")
        _replace(trial, doomed)
        replaced_s = time.time()

        def lost() -> tuple[int, int]:
            schedules = len(TENANTS) - len(trial.since("sync", replaced_s))
            return schedules, trial.orders - len(trial.since("refund", 0))

        wait_until(lambda: not any(lost()) or time.time() > replaced_s + _PATIENCE_S, "the end")
        schedules, refunds = lost()
        delays_s = [delay_s for _, delay_s in trial.noted("chat")]
        repeated = len(trial.noted("refund")) - len(trial.since("refund", 0))
    size = f"{len(TENANTS)} tenants"
    orders = f"{trial.orders} orders"
    rows = (
        Row("a chat's wait, median", "3 hosts", size, 1e3 * percentile(delays_s, 0.5), "ms"),
        Row("a chat's wait, longest", "3 hosts", size, 1e3 * max(delays_s), "ms", "< 1,000"),
        Row("lost schedules", "a replaced host", size, schedules, "", "0"),
        Row("lost runs of on_failure", "a replaced host", orders, refunds, "", "0"),
        Row("repeated runs of on_failure", "a replaced host", orders, repeated, ""),
    )
    return Results(rows)


if __name__ == "__main__":
    logging.disable(logging.ERROR)  # The failures of `sell` are meant.
    with mesh.connect(home=sys.argv[1]) as session:
        app.serve(session, jobs=12)
