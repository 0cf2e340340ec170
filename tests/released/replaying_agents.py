"""
The agents with `replay=True` whose unfinished tasks are in the samples since 0.8.0.

One has stored errors, and there is one of each framework. The samples have their steps, so a change
to a step's name or arguments here would change what the tests resume.
"""

import os
import threading
from functools import partial
from types import SimpleNamespace

import mesh
from tests.mesh.integrations.frameworks import FRAMEWORKS
from tests.mesh.integrations.model import call, plan, serving_model

PLAN = plan(
    [call("look_up", order=17)],
    [call("look_up", order=18)],
    [call("refund", order=17, amount=30)],
)
#: The titles of the swarms, and then those of their tasks.
SWARMS = ("Credits", *(f"{package} desk" for package in FRAMEWORKS))
TITLES = ("credited", *(f"{it} {end}" for it in FRAMEWORKS for end in ("asking", "killed")))


class DeclinedError(ConnectionError):
    def __init__(self, order):
        super().__init__(f"the refund of {order} was declined")
        self.order = order
        self.response = SimpleNamespace(status_code=402, headers={"retry-after": "7"})


def credit_agent(effects, *, declines=False):
    """Return a handler that gives a credit note if a refund is declined, and then asks."""

    def refund(order):
        effects.append(f"refund {order}")
        if declines:
            raise DeclinedError(order)

    def credit(order):
        effects.append(f"credit {order}")

    def handler(task):
        try:
            task.step("refund", refund, "A")
            outcome = "refunded"
        except DeclinedError as error:
            task.step("credit", credit, error.order)
            outcome = f"credited after {error.response.status_code}: {error}"
        if task.confirm("Refund B too?"):
            task.step("refund", refund, "B")
        return outcome

    return handler


def framework_agent(package, on_effect):
    """Return a handler that follows `PLAN`, and passes each effect of a tool to *on_effect*."""

    def look_up(order: int) -> str:
        """Look an order up."""
        on_effect(f"look up {order}")
        return f"order {order} is paid"

    def refund(order: int, amount: int) -> str:
        """Refund an order."""
        if not mesh.current_task().confirm(f"Refund ${amount} for order {order}?"):
            return "no"
        on_effect(f"refund {order}")
        return "refunded"

    agent = FRAMEWORKS[package](look_up, refund)

    async def handler(task):
        return await agent.run(task.input)

    return handler


def leave_unfinished(home):
    """Leave open confirmations, and end this process while each framework is in its second tool."""
    with serving_model() as model, mesh.connect(home=home) as m:
        os.environ.update(model.environment())
        swarms = {title: m.create(title, kind="swarm") for title in SWARMS}
        m.create("credited", under=swarms["Credits"])
        handler = credit_agent([], declines=True)
        m.serve(handler, under=swarms["Credits"], until_empty=True, replay=True)
        for package in FRAMEWORKS:
            desk = swarms[f"{package} desk"]
            m.create(f"{package} asking", under=desk, input=PLAN)
            m.serve(framework_agent(package, print), under=desk, until_empty=True, replay=True)
            m.create(f"{package} killed", under=desk, input=PLAN)
            serve_until_the_second_tool(m, partial(framework_agent, package), desk)
        os._exit(0)


def serve_until_the_second_tool(m, make_handler, swarm):
    """Return once the handler hangs there. *make_handler* gets the function for its effects."""
    has_arrived = threading.Event()

    def hang(effect):
        if effect == "look up 18":
            has_arrived.set()
            threading.Event().wait()

    options = {"under": swarm, "replay": True}
    threading.Thread(target=m.serve, args=[make_handler(hang)], kwargs=options).start()
    assert has_arrived.wait(120)
