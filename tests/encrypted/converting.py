"""A keeper that writes during its conversion until `MESH_CRASH_AT` kills it."""

import sys
from itertools import count

import trio

from mesh.features.pruning.conversion import convert
from tests.encrypted.nodes import add
from tests.mesh.node.pruned import running


async def main(home):
    async def write():
        for number in count():
            await add(node, node.replica.store.root, title := f"SECRET-{number}")
            print(title, flush=True)

    async with running(home) as node, trio.open_nursery() as nursery:
        nursery.start_soon(write)
        await convert(node)


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
