"""A node that writes during a pruning until `MESH_CRASH_AT` kills it. It prints what is durable."""

from __future__ import annotations

import sys
from itertools import count

import trio

from mesh.core.writes import SetRegister
from mesh.features.index.service import index_of
from mesh.node.node import open_node
from tests.mesh.node.pruned import prune


async def main(home, port, gone):
    async def write():
        for number in count():
            write = SetRegister(node.replica.store.root, 0, f"n{number}", number)
            await node.submit([write], level="local" if number % 2 else "eventual")
            print(number, flush=True)
            if number == 1:
                has_written.set()

    has_written = trio.Event()
    async with open_node(home, listen=(), mdns=False) as node, trio.open_nursery() as nursery:
        index_of(node)
        async with node.pruner.lock:
            nursery.start_soon(write)
            await has_written.wait()
        if port:
            await node.find(("127.0.0.1", int(port)), "user")
        else:
            await prune(node, [bytes.fromhex(gone)])


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
