"""Runs a batch to its end, and counts the calls of its handler."""

import threading
from contextlib import suppress

import mesh
from mesh.api.sdk import mapping


class Worker:
    """Serves *under* in a thread of its own while it is entered. `calls` has each call's input."""

    def __init__(self, home, under, handler=lambda task: task.input):
        self.calls = []
        self._home = home
        self._under = under
        self._handler = handler

    def _counted(self, task):
        self.calls.append(task.input)
        return self._handler(task)

    def _serve(self, session):
        with suppress(mesh.Unavailable):
            session.serve(self._counted, under=self._under, jobs=4)

    def __enter__(self):
        self._connection = mesh.connect(home=self._home)
        self._thread = threading.Thread(target=self._serve, args=[self._connection.__enter__()])
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._connection.__exit__(None, None, None)
        self._thread.join()


def outcomes(m, inputs, under, key="march", **options):
    """Return the outcomes of a map in the order of its inputs."""
    return sorted(m.map(inputs, under=under, key=key, **options), key=lambda done: done.index)


def begin(m, inputs, under, key="march", **options):
    """Create the tasks of a map, and leave them, as after Ctrl-C."""

    def interrupted():
        yield from inputs
        raise KeyboardInterrupt

    assert len(inputs) == mapping.BATCH_TASKS, "a map creates its tasks at this many inputs"
    with suppress(KeyboardInterrupt):
        list(m.map(interrupted(), under=under, key=key, **options))
