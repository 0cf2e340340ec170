"""
The agent whose unfinished tasks are in the samples since 0.7.0.

`record.py` runs this file against the release, so it imports nothing from `tests`.
"""

import sys
import threading

import mesh

TITLES = ("interrupted", "awaiting", "confirmed", "declined", "halfway")


def refund_agent(effects, *, is_interrupted=False):
    """Return a handler that refunds two orders, and adds each call of a step to *effects*."""

    def act(task, action):
        effects.append(f"{task.title}: {action}")
        return action

    def assess(task, order):
        return task.step("look up", act, task, f"look up {order}")

    def handler(task):
        receipts = []
        for order in "AB":
            task.step("assess", assess, task, order)
            if is_interrupted and task.title == "interrupted":
                raise mesh.Fail("The provider is down")
            if task.confirm("Refund the order?"):
                receipts.append(task.step("refund", act, task, f"refund {order}"))
        return receipts

    return handler


def leave_unfinished(m):
    """Leave a task between two steps, open and answered confirmations, a batch and a schedule."""
    desk = m.create("Refunds", kind="swarm", key="refunds")
    tasks = {title: m.create(title, under=desk) for title in TITLES}
    handler = refund_agent([], is_interrupted=True)
    m.serve(handler, under=desk, until_empty=True)
    m.answer(tasks["halfway"], "yes")
    m.serve(handler, under=desk, until_empty=True)
    m.answer(tasks["confirmed"], "yes")
    m.answer(tasks["declined"], "no")

    squares = m.create("Squares", kind="swarm", key="squares")
    m.schedule("0 9 1 1 *", "Square", key="yearly", under=squares, input=9, timezone="UTC")
    worker = threading.Thread(target=_square_one, args=(m, squares))
    worker.start()
    next(m.map([2, 3, 4], under=squares, key="squares"))
    worker.join()


def _square_one(m, squares):
    with next(iter(m.work(under=squares))) as task:
        task.result = task.input**2


if __name__ == "__main__":
    with mesh.connect(home=sys.argv[1], session="refunder") as session:
        leave_unfinished(session)
