"""
The service whose unfinished tasks are in the samples since 0.11.0.

It is an app with tenants, locks, a majority and `once` steps, and beside it a swarm that is served
without `replay=True`. The samples have their steps, so a change to a name, an argument or a class
here would change what the tests resume.
"""

import enum
import json
import os
import sys
import threading
from dataclasses import dataclass
from datetime import UTC, datetime
from decimal import Decimal
from types import SimpleNamespace

import pydantic

import mesh

#: The tasks by their names in the facts, with the stages in which they are left.
STAGES = {
    "sold": "done",
    "sale paid": "needs_answer",
    "sale unknown": "needs_answer",
    "sale killed": "ready",
    "lock holder": "waiting",
    "lock second": "waiting",
    "lock third": "waiting",
    "plain steady": "needs_answer",
    "plain caught": "needs_answer",
    "plain changing": "needs_answer",
}
PLACED = datetime(2027, 1, 5, 9, 30, tzinfo=UTC)


class Speed(enum.Enum):
    STANDARD = "standard"
    EXPRESS = "express"


@dataclass
class Order:
    id: str
    total: Decimal
    placed: datetime
    speed: Speed = Speed.STANDARD


class Quote(pydantic.BaseModel):
    amount: Decimal
    note: str | None = None


@dataclass
class Receipt:
    order: str
    amount: Decimal


def order_of(name):
    return Order(name, Decimal("19.90"), PLACED, Speed.EXPRESS)


def shop(on_effect):
    """Return the app and its handlers, which pass each effect to *on_effect*."""
    app = mesh.App("Billing")

    @mesh.step
    def quote(order: Order) -> Quote:
        on_effect(f"quote {order.id}")
        mesh.current_task().spend(0.25, model="small")
        return Quote(amount=order.total + 5)

    @mesh.step(once=True, name="pay {order.id}")
    def pay(order: Order, quoted: Quote) -> Receipt:
        on_effect(f"pay {order.id}")
        return Receipt(order.id, quoted.amount)

    @app.handler
    def sell(task: mesh.BlockingTask, order: Order) -> Receipt:
        receipt = pay(order, quote(order))
        task.emit({"paid": order.id})
        if order.id == "paid" and task.confirm("Ship it?"):
            task.step("ship", on_effect, f"ship {order.id}")
        return receipt

    @sell.on_failure
    def refund(_task: mesh.BlockingTask, order: Order, failure: mesh.Failure) -> None:
        on_effect(f"refund {order.id}, which has {failure.cause}")

    @app.handler
    def edit(task: mesh.BlockingTask, text: str) -> None:
        if text == "holder":
            task.receive(name="go")
        task.step("write", on_effect, f"write {text}")

    return SimpleNamespace(app=app, sell=sell, edit=edit)


def plain_agent(on_effect, *, run=1):
    """Return a handler whose refund is declined in the first *run*, and whose draft names it."""

    def refund():
        on_effect("refund")
        if run == 1:
            raise ConnectionError("declined")

    def handler(task):
        if task.title == "plain caught":
            try:
                task.step("refund", refund)
            except ConnectionError:
                task.step("credit", on_effect, "credit")
        else:
            task.step("draft", on_effect, f"draft {run if task.title == 'plain changing' else 0}")
        if task.confirm("Send it?"):
            task.step("send", on_effect, "send")

    return handler


def leave_unfinished(home):
    """Leave the tasks of `STAGES`, print their ids, and end this process in a payment."""
    is_paying = threading.Event()

    def bank(effect):
        if effect == "pay unknown":
            raise ConnectionError("the bank's reply was lost")
        if effect == "pay killed":
            is_paying.set()
            threading.Event().wait()

    service = shop(bank)
    with mesh.connect(home=home) as m:
        ids = _leave_plain_steps(m) | _leave_sales_and_edits(m, service)
        ids["sale killed"] = service.sell.submit(m, order_of("killed"), tenant="globex")
        threading.Thread(target=service.app.serve, args=[m]).start()
        assert is_paying.wait(120)
        print(json.dumps(ids), flush=True)
        os._exit(0)


def _leave_plain_steps(m):
    swarm = m.create("Letters", kind="swarm")
    m.set_budget(swarm, cost=3)
    tasks = [m.create(title, under=swarm) for title in STAGES if title.startswith("plain")]
    m.serve(plain_agent(lambda _: None), under=swarm, until_empty=True)
    return {item.title: item.id for item in (swarm, *tasks)}


def _leave_sales_and_edits(m, service):
    swarm = service.app.swarm(m)
    m.set_tenants(swarm, running=2)
    m.set_majority(swarm, ["laptop"])
    m.set_budget(swarm, cost=100, hard=True)
    m.set_budget(swarm, cost=10, each_tenant=True)
    ids = {"Billing": m.show(swarm).id}
    ids["sold"] = service.sell.submit(m, order_of("sold"), tenant="initech", key="sold")
    for name in ("paid", "unknown"):
        ids[f"sale {name}"] = service.sell.submit(m, order_of(name), tenant="initech", key=name)
    for name in ("holder", "second", "third"):
        ids[f"lock {name}"] = service.edit.submit(m, name, tenant="globex", lock="contract")
    service.app.serve(m, until_empty=True, linger=0)
    return ids


if __name__ == "__main__":
    leave_unfinished(sys.argv[1])
