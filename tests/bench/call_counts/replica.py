"""
What a node without agents does for the tasks of other machines, which scripted peers replay to it.

The recordings beside this file are of real workers, as `tests.bench.capacity` runs them. Renew them
when workers write something else: `python -m tests.bench.call_counts.replica`.
"""

from __future__ import annotations

import ipaddress
import itertools
import socket
import zlib
from pathlib import Path
from typing import Final

import msgpack
import trio
from attrs import astuple

from mesh.api.embedded import Node
from mesh.api.node_thread import NodeThread
from mesh.features.index.service import current_index
from tests.bench.call_counts.counter import CallCounter
from tests.bench.call_counts.loads import running, tail_s
from tests.bench.capacity import history
from tests.bench.capacity.homes import record
from tests.bench.capacity.nodes import CURRENT
from tests.bench.capacity.peers import Peers
from tests.bench.capacity.replay import Recording
from tests.bench.capacity.workload import SERVE

_WORK: Final = "kilobyte"
_RECORDED_TASKS: Final = 16
#: More than a small mesh has, whose nodes place files and confirm claims differently.
_MACHINES: Final = 20
_SECONDS: Final = 6.0


def under_serve(folder: Path, counter: CallCounter) -> int:
    """Follow Python agents under a hard budget, which attach a file and report their cost."""
    return _follow(folder, counter, SERVE)


def under_work(folder: Path, counter: CallCounter) -> int:
    """Follow `mesh work`, with a description, a result and a log for each task."""
    return _follow(folder, counter, _WORK)


def _path_of(mode: str) -> Path:
    return Path(__file__).with_name(f"{mode}.recording")


def save(mode: str, recording: Recording) -> None:
    _path_of(mode).write_bytes(zlib.compress(msgpack.packb(astuple(recording, recurse=False))))


def _aged_home(folder: Path, mode: str) -> history.AgedHome:
    data = zlib.decompress(_path_of(mode).read_bytes())
    recording = Recording(*msgpack.unpackb(data, use_list=False))
    written = history.write(recording, folder / "home", tasks=0, machines=_MACHINES + 1)
    mesh_id, *grants = map(bytes.fromhex, written["ids"])
    return history.AgedHome(folder / "home", CURRENT, mode, recording, 0, mesh_id, grants)


def _follow(folder: Path, counter: CallCounter, mode: str) -> int:
    aged = _aged_home(folder, mode)
    with running(aged.path) as node:
        return trio.run(_play, aged, node, counter)


async def _play(aged: history.AgedHome, thread: NodeThread, counter: CallCounter) -> int:
    hosts = (str(ipaddress.IPv4Address("127.0.0.1") + n) for n in itertools.count())

    async def open_stream() -> trio.SocketStream:
        # TCP delivers in the kernel's own time, so the clock could jump past bytes in flight.
        near, far = (trio.SocketStream(it) for it in trio.socket.socketpair(socket.AF_UNIX))

        async def accept(node: Node) -> None:
            node.state.link.start(node._parts.links.serve_stream, far, (next(hosts), 1))

        thread.call(accept)
        return near

    async def completed(began_s: float) -> int:
        """Count the tasks by the search index, which brings that up to date."""
        await peers.drain()
        await trio.sleep(tail_s(trio.current_time() - began_s))
        return thread.call(_completed)

    async with trio.open_nursery() as nursery:
        peers = Peers(aged, nursery)
        await peers.connect(open_stream)
        await peers.grow(_MACHINES)
        before = await completed(trio.current_time())
        counter.reset()
        began_s = trio.current_time()
        with trio.move_on_after(_SECONDS):
            await peers.play(_MACHINES)
        tasks = await completed(began_s) - before
        nursery.cancel_scope.cancel()
    return tasks


async def _completed(node: Node) -> int:
    index = await current_index(node)
    return int(index.rows("SELECT count(*) FROM item WHERE kind = 'task' AND has_ended")[0][0])


if __name__ == "__main__":
    for name in (_WORK, SERVE):
        save(name, record(CURRENT, name, _RECORDED_TASKS))
