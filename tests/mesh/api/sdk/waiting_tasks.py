"""What the tests of `task.sleep`, `task.receive` and `m.send` share."""


def why(m, task):
    """Return what `mesh why` says of a task; None if it is ready."""
    return m.ask("why", node=task.id)[0]["why"]


def flags(m, task):
    return [flag["code"] for flag in m.show(task)["flags"]]


def run_ready(m, handler, task):
    """Run *task* until it waits or has ended. Return how many runs that took."""
    runs = 0
    while m.show(task).stage == "ready":
        runs += 1
        assert runs < 20, "the task is offered in a loop"
        for claimed in m.work(under=task["parent"], replay=True):
            with claimed:
                claimed.result = handler(claimed)
            break
    return runs
