"""Ways to start the programs of a test."""

import threading

from mesh.testing.virtual.turns import GROUP


def started(function, *arguments, group=None):
    thread = threading.Thread(target=function, args=arguments)
    token = GROUP.set(group)
    thread.start()
    GROUP.reset(token)
    return thread
