"""
The agents whose unfinished tasks are in the samples since 0.9.0.

They sleep, receive messages, need an approver, or run a durable graph. The samples have their
steps, so a change to a step's name or arguments here would change what the tests resume.
"""

import os
import threading

import mesh
from tests.mesh.integrations import graphs
from tests.mesh.integrations.model import call, plan, serving_model
from tests.released.replaying_agents import PLAN, serve_until_the_second_tool

SWARMS = ("Reminders", "Parcels", "Payouts", "Cubes", "Graphs")
#: The tasks by their titles, with the stages in which they are left.
STAGES = {
    "sleeping": "waiting",
    "listening": "waiting",
    "behind": "ready",
    "overtaken": "done",
    "authorized": "ready",
    "half paid": "needs_answer",
    "graph asking": "needs_answer",
    "graph killed": "ready",
}
SLEEP_DAYS = 3
#: The inputs of the batch by input. Only the first has been computed.
CUBES = (2, 3, 2)


def reminder_agent(effects):
    def handler(task):
        task.step("invoice", effects.append, "invoice")
        task.sleep(f"{SLEEP_DAYS}d")
        task.step("reminder", effects.append, "reminder")

    return handler


def parcel_agent(effects):
    """Return a handler that notes each message about a parcel, until the parcel is delivered."""

    def handler(task):
        places = []
        while (message := task.receive()) != "delivered":
            places.append(message["at"])
            task.step(f"note {message['at']}", effects.append, f"{task.title}: {message['at']}")
        return places

    return handler


def payout_agent(effects):
    def handler(task):
        for invoice in "AB":
            if task.confirm(f"Pay invoice {invoice}?", approver=True):
                task.step(f"pay {invoice}", effects.append, f"{task.title}: {invoice}")

    return handler


def graph_agent(on_effect):
    """
    Return a handler whose graph has a sub-agent follow `PLAN`, and interrupts before the refund.

    Each tool passes its effect to *on_effect*, and returns the id of its thread.
    """
    from langchain.agents.middleware import HumanInTheLoopMiddleware
    from langgraph.config import get_config

    def look_up(order: int) -> str:
        """Look an order up."""
        on_effect(f"look up {order}")
        return get_config()["configurable"]["thread_id"]

    def refund(order: int, amount: int) -> str:
        """Refund an order."""
        on_effect(f"refund {order}")
        return get_config()["configurable"]["thread_id"]

    approval = HumanInTheLoopMiddleware({"refund": True})
    clerk = graphs.plain_agent(look_up, refund, name="clerk", middleware=[approval])

    def delegate() -> str:
        """Ask the clerk."""
        return graphs.last_text(clerk.invoke({"messages": PLAN}))

    return graphs.asking(graphs.agent(delegate), "invoke", plan([call("delegate")]))


def leave_unfinished(home):
    """Leave the tasks of `STAGES` and a batch, and end this process while a graph is in a tool."""
    with serving_model() as model, mesh.connect(home=home) as m:
        os.environ.update(model.environment())
        swarms = {title: m.create(title, kind="swarm") for title in SWARMS}
        _leave_a_sleep(m, swarms["Reminders"])
        _leave_messages(m, swarms["Parcels"])
        _leave_approvals(m, swarms["Payouts"])
        _leave_a_batch(m, swarms["Cubes"])
        m.create("graph asking", under=swarms["Graphs"])
        m.serve(graph_agent(print), under=swarms["Graphs"], until_empty=True, replay=True)
        m.create("graph killed", under=swarms["Graphs"])
        serve_until_the_second_tool(m, graph_agent, swarms["Graphs"])
        os._exit(0)


def _leave_a_sleep(m, swarm):
    m.create("sleeping", under=swarm)
    # `until_empty` would wait for the sleep.
    with next(iter(m.work(under=swarm, replay=True))) as task:
        reminder_agent([])(task)


def _leave_messages(m, swarm):
    """All three tasks have read a message. One has yet to read another, and one never will."""
    tasks = {title: m.create(title, under=swarm) for title in ("listening", "behind", "overtaken")}
    for task in tasks.values():
        m.send(task, {"at": "depot"}, key="first scan")
    m.send(tasks["overtaken"], "delivered")
    m.send(tasks["overtaken"], {"at": "door"})
    m.serve(parcel_agent([]), under=swarm, until_empty=True, replay=True)
    m.send(tasks["behind"], {"at": "van"})


def _leave_approvals(m, swarm):
    """One task has stored an approver's yes as a step, and the other has yet to read one."""
    tasks = {title: m.create(title, under=swarm) for title in ("half paid", "authorized")}
    for task in tasks.values():
        m.serve(payout_agent([]), under=swarm, until_empty=True, replay=True)
        m.answer(task, "yes")


def _leave_a_batch(m, swarm):
    def cube_one():
        with next(iter(m.work(under=swarm))) as task:
            task.result = task.input**3

    worker = threading.Thread(target=cube_one)
    worker.start()
    next(m.map(CUBES, under=swarm, key="cubes", by_input=True))
    worker.join()
