"""
An app whose values have details: `python typed_agents.py HOME`.

The program submits its batches, serves them until each sale asks a question, and prints the ids.
"""

import json
import sys
from dataclasses import dataclass
from datetime import datetime
from decimal import Decimal
from zoneinfo import ZoneInfo

import pydantic

import mesh


@dataclass
class Charge:
    cents: int


@dataclass
class Refund:
    cents: int


class Customer(pydantic.BaseModel):
    name: str = pydantic.Field(alias="Name")
    email: str | None = None


@dataclass
class Order:
    id: int
    entry: Charge | Refund
    customer: Customer
    at: datetime
    rate: float | int
    price: str | Decimal


NINE = datetime(2027, 3, 27, 9, tzinfo=ZoneInfo("Europe/Berlin"))
ORDERS = [Order(n, Refund(30), Customer(Name="Zoë"), NINE, 1, Decimal("1.50")) for n in range(2)]


def shop(on_effect):
    app = mesh.App("Shop")

    @mesh.step
    def look_up(order: Order) -> Customer:
        on_effect(f"look up {order.id}")
        return order.customer

    @mesh.step(once=True, name="pay {order.id}")
    def pay(order: Order, customer: Customer) -> Customer:
        on_effect(f"pay {order.id}")
        return customer

    @app.handler
    def pack(task: mesh.BlockingTask, order: Order) -> Customer:
        on_effect(f"pack {order.id}")
        return order.customer

    @app.handler
    def sell(task: mesh.BlockingTask, order: Order) -> str:
        pay(order, look_up(order))
        pack.run(task, order)
        task.confirm("Ship it?")
        # This call finds the first one's ticket.
        return pay(order, Customer(Name="Zoë")).name

    return app, sell, pack


def submit(m, sell, pack):
    """Return the ids of a batch of sales, and of a single task with a key."""
    return [*sell.submit_many(m, ORDERS, key="march"), pack.submit(m, ORDERS[0], key="first")]


if __name__ == "__main__":
    app, sell, pack = shop(lambda _: None)
    with mesh.connect(home=sys.argv[1]) as m:
        ids = submit(m, sell, pack)
        app.serve(m, until_empty=True, linger=0)
        print(json.dumps(ids))
