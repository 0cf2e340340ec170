"""
A service for the rolling upgrade, by the user docs of 0.12.0: `python ledger_service.py HOME FILE`.

Each effect is a line of the ledger FILE, with the version of the program that has caused it.
"""

import sys
import time
from pathlib import Path

import mesh
from mesh.core.version import VERSION

app = mesh.App("Shop")
EFFECTS = ("quote", "pay", "ship")
_EFFECT_S = 0.3


def _cause(effect, order):
    with Path(sys.argv[2]).open("a") as ledger:
        ledger.write(f"{effect} {order} {VERSION}\n")
    time.sleep(_EFFECT_S)


@mesh.step
def quote(order: int) -> int:
    _cause("quote", order)
    return 10 * order


@mesh.step(once=True, name="pay {order}")
def pay(order: int, amount: int) -> int:
    _cause("pay", order)
    return amount


@mesh.step
def ship(order: int) -> None:
    _cause("ship", order)


@app.handler
def sell(task: mesh.BlockingTask, order: int) -> int:
    paid = pay(order, quote(order))
    task.sleep("1s")
    ship(order)
    return paid


if __name__ == "__main__":
    with mesh.connect(home=sys.argv[1]) as m:
        app.serve(m, jobs=2, grace="20s")
