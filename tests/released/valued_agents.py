"""
An app that runs on 0.12.0 too. Its values have sets in models, records and `Any`.

    python valued_agents.py HOME LEDGER submit|quote

It notes each paid call in the ledger, and prints the ids of its tasks.
"""

import json
import sys
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

from pydantic import BaseModel

import mesh

app = mesh.App("Shop")


class Order(BaseModel):
    id: int
    tags: set[str] = set("abcdefgh")
    sizes: set[int] = {2, 10}
    note: str | None = None


@dataclass
class Charge:
    cents: int


@dataclass
class Refund:
    cents: int


def note(text):
    with open(sys.argv[2], "a") as ledger:  # noqa: PTH123
        print(text, file=ledger)


@mesh.step
def look_up(entry: Charge | Refund) -> dict[str, Any]:
    note(f"look up {entry}")
    return {"price": Decimal("9.50")}


@mesh.step(once=True, name="pay {entry.cents}")
def pay(entry: Charge | Refund) -> None:
    note(f"pay {entry}")


@app.handler(retries=0)
def pack(task: mesh.BlockingTask, order: Order) -> int:
    note(f"pack {order.id}")
    return order.id


@app.handler(retries=0)
def post(task: mesh.BlockingTask, row: dict[str, Any] | Charge | Refund) -> None:
    note(f"post {type(row).__name__}")


@app.handler(retries=0)
def sell(task: mesh.BlockingTask, number: int) -> str:
    price = look_up(Refund(number))["price"]
    pay(Refund(number))
    pack.submit(task, Order(id=10 * number))
    pack.run(task, Order(id=10 * number + 1))
    task.confirm("Go on?")
    return str(price)


@app.handler(retries=0)
def ship(task: mesh.BlockingTask) -> None:
    """Its map is not stored, since the run ends with the error of a child."""
    check.map(task, [Order(id=30), Order(id=31)])


@app.handler(retries=0)
def check(task: mesh.BlockingTask, order: Order) -> None:
    note(f"check {order.id}")
    if order.id == 31:
        raise mesh.Fail("it is damaged")


@app.handler(retries=0)
def quote(task: mesh.BlockingTask, row: dict[str, Any]) -> None:
    look_up(Refund(row["cents"]))
    pay(Refund(row["cents"]))
    post.run(task, Refund(row["cents"]))
    task.confirm("Go on?")


def submit(m):
    orders = [Order(id=1), Order(id=2), Order(id=1)]
    return [
        sell.submit(m, 5, key="first"),
        ship.submit(m, None, key="first"),
        pack.submit(m, Order(id=3), key="one"),
        *pack.submit_many(m, orders, key="march"),
        *pack.submit_many(m, [Order(id=4)], key="a key that is hashed " * 4),
        *post.submit_many(m, [{"price": Decimal("9.50")}, Charge(1), Refund(1)], key="march"),
    ]


if __name__ == "__main__":
    with mesh.connect(home=sys.argv[1]) as m:
        row = {"cents": 5, "rate": Decimal("0.19")}
        ids = submit(m) if sys.argv[3] == "submit" else [quote.submit(m, row, key="first")]
        app.serve(m, until_empty=True, linger=0, jobs=2)
        print(json.dumps(ids))
