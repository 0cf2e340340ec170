"""A dataclass keeps the attributes that are no fields, or its graph fails before any question."""

import json
import threading
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, TypedDict

import pytest

from mesh.integrations.objects import lost_attributes, restored, stored
from tests.mesh.integrations.desk import Desk
from tests.mesh.integrations.graphs import chain, durable, handler_of


@dataclass
class Cart:
    prices: list

    def __post_init__(self):
        self.total = sum(self.prices)

    @cached_property
    def lock(self):
        return threading.Lock()


@dataclass
class LockedCart(Cart):
    def __post_init__(self):
        super().__post_init__()
        self.guard = threading.Lock()


@dataclass
class Folder:
    children: list = field(default_factory=list)

    def __post_init__(self):
        for child in self.children:
            child.parent = self


class State(TypedDict):
    cart: Any


def test_other_attributes_come_back_and_cached_ones_are_computed_again():
    cart = Cart([10, 20])
    assert cart.lock
    data = json.loads(json.dumps(stored({"lost": [cart]})))
    assert vars(restored(data)["lost"][0]) == {"prices": [10, 20], "total": 30}
    assert list(lost_attributes(data)) == []


def test_an_attribute_without_a_stored_form_is_named_as_lost():
    values = [LockedCart([1]), Folder([Folder(), Folder()])]
    data = stored(values)
    assert restored(data) == values
    assert list(lost_attributes(data)) == ["LockedCart.guard", "Folder.parent", "Folder.parent"]


@pytest.mark.full
@pytest.mark.parametrize(
    ("kind", "asks", "stage"),
    [(Cart, True, "done"), (LockedCart, False, "done"), (LockedCart, True, "failed")],
)
def test_a_graph_asks_only_if_it_can_go_on_afterwards(m, model, caplog, *, kind, asks, stage):
    types = pytest.importorskip("langgraph.types")

    def refund(state):
        if not asks or types.interrupt("Refund?", response_schema=bool):
            paid.append(state["cart"].total)

    paid = []
    desk = Desk(m, model, caplog, replay=True)
    graph = durable(chain(lambda _: {"cart": kind([10, 20])}, refund, state=State))
    shown = desk.run(handler_of(graph, "invoke", {}, read=lambda _: None))
    assert shown.stage == stage
    if stage == "done":
        assert (paid, len(desk.questions)) == ([30], int(asks))
    else:
        assert (paid, desk.questions) == ([], [])
        assert "would lack LockedCart.guard" in shown["attempts"][-1]["reason"]
