"""One daemon under the load of scripted peers, in a process that imports the version under test."""

from __future__ import annotations

import gc
import json
import pickle
from collections import Counter
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from functools import partial
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import trio

from cli.daemon import main as daemon
from mesh.api.socket.server import LOAD_S
from mesh.node.commit_thread import Worker
from mesh.storage import Home
from tests.bench.capacity.history import AgedHome
from tests.bench.capacity.peers import Peers
from tests.bench.capacity.workload import KILOBYTE, TASK_S, text
from tests.bench.measure import percentile
from tests.bench.replica_cost.profile import lines_of, sampling

if TYPE_CHECKING:
    from tests.bench.replica_cost.clock import CpuClock

#: The time that a commit waits for the disk.
_COMMIT_S: Final = 0.001
#: The services have read the last changes after the first time, and have nothing left after both.
_TAIL_S: Final = 6.0
_SETTLE_S: Final = 60.0
_IDLE_S: Final = 15.0


class Load(NamedTuple):
    """
    What the node is given to do.

    Attributes:
        machines: The other machines, which work for `seconds`.
        slow: The node's seconds per second of CPU time.
        agents: The node's own agents, which each finish a task a minute.
    """

    machines: int
    seconds: float
    slow: float
    agents: int = 0
    is_profiled: bool = False


class Cost(NamedTuple):
    """
    What a load cost the node.

    Attributes:
        task_s: Its CPU time for each task that was completed.
        look_s: What a first search afterwards adds to that.
        later_s: What the following minute adds, in which the node does what it has deferred.
        core: The share of its core that it used during the load.
        lag_s: The 99th percentile of replication lag.
        delay_s: The same for the time until a local task was created and claimed.
        search_s: The time of a search at the end of the load.
    """

    task_s: float
    look_s: float
    later_s: float
    core: float
    lag_s: float
    delay_s: float
    search_s: float
    tasks: int
    copies: int
    profile: list[str]


async def _ask(home: Path, operation: str, **arguments: Any) -> Any:
    async with await trio.open_unix_socket(Home(home).find_socket()) as stream:
        await stream.send_all(
            json.dumps({"op": operation, "arguments": arguments}).encode() + b"\n"
        )
        line = b""
        async for data in stream:
            if (line := line + data).endswith(b"\n"):
                break
    response = json.loads(line)
    assert "data" in response, response
    return response["data"]


async def _work(home: Path, project: str, agents: int, delays_s: list[float]) -> None:
    """Create, claim and complete tasks at the pace of that many agents, until cancelled."""
    began_s = trio.current_time()
    for number in count() if agents else ():
        await trio.sleep_until(due_s := began_s + number * TASK_S / agents)
        await _ask(home, "create", title="Local", under=project, description=text(KILOBYTE))
        task = await _ask(home, "ready", claim=True, under=project, session="agent")
        delays_s.append(trio.current_time() - due_s)
        await _ask(home, "done", node=task["id"], result=text(KILOBYTE), session="agent")


async def _cpu_s(clock: CpuClock, work: Callable[..., Awaitable[object]], *args: Any) -> float:
    began_s = clock.cpu_s()
    await work(*args)
    return clock.cpu_s() - began_s


async def _play(peers: Peers, load: Load, work: Callable[[], Awaitable[None]]) -> None:
    with trio.move_on_after(load.seconds):
        async with trio.open_nursery() as playing:
            playing.start_soon(peers.play, load.machines)
            playing.start_soon(work)
    await peers.drain()


async def _measure(clock: CpuClock, aged: AgedHome, load: Load, port: int) -> Cost:
    home, delays_s = aged.path, list[float]()
    async with trio.open_nursery() as nursery:
        peers = Peers(aged, nursery)
        await peers.connect(partial(trio.open_tcp_stream, "127.0.0.1", port))
        await peers.grow(load.machines)
        project = (await _ask(home, "create", title="Local", kind="project"))["id"]
        await trio.sleep(max(LOAD_S, _SETTLE_S))
        idle_share = await _cpu_s(clock, trio.sleep, _IDLE_S) / _IDLE_S
        before, copies = peers.tasks_due, len(peers.served)
        gc.collect()
        gc.freeze()
        peers.lags_s.clear()
        with sampling(clock) if load.is_profiled else nullcontext(Counter[str]()) as samples:
            work = partial(_work, home, project, load.agents, delays_s)
            load_s = await _cpu_s(clock, _play, peers, load, work)
            tail_s = await _cpu_s(clock, trio.sleep, _TAIL_S) - idle_share * _TAIL_S
        asked_s = trio.current_time()
        look_s = await _cpu_s(clock, partial(_ask, home, "search", text="nosuchword"))
        search_s = trio.current_time() - asked_s
        later_s = await _cpu_s(clock, trio.sleep, _SETTLE_S) - idle_share * _SETTLE_S
        nursery.cancel_scope.cancel()
    tasks = peers.tasks_due - before + len(delays_s)
    return Cost(
        task_s=(load_s + tail_s) / tasks,
        look_s=look_s / tasks,
        later_s=max(0.0, later_s) / tasks,
        core=load.slow * load_s / load.seconds,
        lag_s=percentile(peers.lags_s, 0.99),
        delay_s=percentile(delays_s or [0.0], 0.99),
        search_s=search_s,
        tasks=tasks,
        copies=len(peers.served) - copies,
        profile=lines_of(samples, tasks),
    )


async def _run(clock: CpuClock, aged: AgedHome, load: Load) -> Cost:
    options = daemon.Options(str(aged.path), listen=(("127.0.0.1", 0),), mdns=False)
    ready, readiness = trio.open_memory_channel[dict[str, Any]](1)
    async with trio.open_nursery() as nursery:
        arguments = (options, daemon.ServiceManager(), ready.send_nowait, lambda _: None)
        nursery.start_soon(daemon._run_with_routes, *arguments)
        clock.is_outside.set(True)
        [address] = (await readiness.receive())["listen"]
        cost = await _measure(clock, aged, load, int(address.rpartition(":")[2]))
        began_s = clock.cpu_s()
        await _ask(aged.path, "down")
    return cost._replace(task_s=cost.task_s + (clock.cpu_s() - began_s) / cost.tasks)


def main(clock: CpuClock, job: Path) -> None:
    """Run the pickled home and load in *job*, and print the cost as JSON."""
    aged, load = pickle.loads(job.read_bytes())
    clock.slow = load.slow
    Worker.__call__ = clock.waiting_for(Worker.__call__, _COMMIT_S)
    trio.to_thread.run_sync = clock.waiting_for(trio.to_thread.run_sync)
    cost = trio.run(_run, clock, aged, load, clock=clock, instruments=[clock])
    print(json.dumps(cost._asdict()))
