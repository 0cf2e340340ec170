"""
Serves the guide's agent once for each line of its input, in a fork that may kill itself.

A line has the home, the swarm, `before` or `after`, and the number of the step around whose storing
the fork dies. Forks save the time that importing a framework takes.
"""

import itertools
import os
import signal
import sys

import mesh
from mesh.api.sdk.steps.steps import Steps


def serve(handler, home, swarm, moment, fatal_number):
    store = Steps.store
    store_record = Steps.store_record
    numbers = itertools.count(1)

    async def store_or_die(method, *arguments):
        is_fatal = next(numbers) == int(fatal_number)
        if not is_fatal or moment == "after":
            await method(*arguments)
        if is_fatal:
            os.kill(os.getpid(), signal.SIGKILL)

    def store_writes_or_die(steps, record, part):
        """A graph's nodes count as the steps of other agents do."""
        if part is not None and part.given_name in {"model", "tools"}:
            return store_or_die(store_record, steps, record, part)
        return store_record(steps, record, part)

    Steps.store = lambda *arguments: store_or_die(store, *arguments)
    Steps.store_record = store_writes_or_die
    with mesh.connect(home=home) as m:
        (task,) = m.list(under=swarm, kind="task")
        while m.show(task).stage not in {"done", "failed"}:
            m.serve(handler, under=swarm, replay=True, until_empty=True)
            for question in m.questions(under=swarm):
                print(question["text"])
                m.answer(question, "yes")


if __name__ == "__main__":
    import openai.resources  # noqa: F401 - each fork would otherwise load it
    from support import support

    for line in sys.stdin:
        if os.fork() == 0:
            serve(support, *line.split())
            os._exit(0)
        print("exit", os.waitstatus_to_exitcode(os.wait()[1]))
