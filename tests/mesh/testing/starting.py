"""Ways to start the programs of a test."""

import threading

import trio

from mesh.testing.virtual.turns import GROUP


def start(cluster, name, kind, program):
    async def from_trio():
        cluster.start(name, program)

    if kind == "trio":
        trio.run(from_trio)
    else:
        cluster.start(name, program)


def started(function, *arguments, group=None):
    thread = threading.Thread(target=function, args=arguments)
    token = GROUP.set(group)
    thread.start()
    GROUP.reset(token)
    return thread
