"""A dataclass keeps the attributes that are no fields, apart from those that no step can store."""

import json
import os
import threading
from dataclasses import InitVar, dataclass, field
from functools import cached_property
from typing import Any, TypedDict

import pytest

from mesh.api.sdk.steps import steps
from mesh.integrations.agent_run import warn_once
from mesh.integrations.attributes import fitted
from mesh.integrations.objects import restored, stored
from tests.mesh.integrations.desk import Desk
from tests.mesh.integrations.frameworks import LangChain, OpenAiAgents
from tests.mesh.integrations.graphs import chain, durable, handler_of
from tests.mesh.integrations.model import call, plan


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


@dataclass
class ScannedCart(Cart):
    scan_bytes: InitVar[int]

    def __post_init__(self, scan_bytes):
        super().__post_init__()
        self.scan = os.urandom(scan_bytes)


class State(TypedDict):
    cart: Any


@pytest.fixture(autouse=True)
def _warn_again():
    warn_once.cache_clear()


def left_out(caplog):
    return [it.split()[2] for it in caplog.messages if "is left out" in it]


def shorter_than(characters):
    return lambda data: len(json.dumps(data)) < characters


def test_other_attributes_come_back_and_cached_ones_are_computed_again(caplog):
    cart = Cart([10, 20])
    assert cart.lock
    data = json.loads(json.dumps(fitted(stored({"lost": [cart]}), shorter_than(1_000))))
    assert vars(restored(data)["lost"][0]) == {"prices": [10, 20], "total": 30}
    assert caplog.messages == []


def test_an_attribute_without_a_stored_form_is_named(caplog):
    values = [LockedCart([1]), Folder([Folder(), Folder()])]
    assert restored(fitted(stored(values), shorter_than(10_000))) == values
    assert left_out(caplog) == ["LockedCart.guard", "Folder.parent"]


def test_only_the_attribute_that_is_too_large_is_left_out(caplog):
    [cart] = restored(fitted(stored([ScannedCart([1, 2], 1_000)]), shorter_than(1_000)))
    assert (vars(cart), left_out(caplog)) == ({"prices": [1, 2], "total": 3}, ["ScannedCart.scan"])


def test_fields_are_never_left_out(caplog):
    data = stored(Cart([1] * 1_000))
    assert (fitted(data, shorter_than(1_000)), caplog.messages) == (data, [])


def test_an_attribute_whose_class_is_gone_is_left_out(caplog):
    cart = Cart([1])
    cart.folder = Folder()
    data = json.loads(json.dumps(stored(cart)).replace("Folder", "Drawer"))
    assert vars(restored(data)) == {"prices": [1], "total": 1}
    assert left_out(caplog) == ["Cart.folder"]


def test_the_stored_form_of_0_10_0_is_read():
    data = stored(LockedCart([1]))
    del data["attributes"]
    assert vars(restored(data)) == {"prices": [1], "total": 1}


@pytest.mark.full
@pytest.mark.parametrize(
    ("make", "reads", "missing", "stage"),
    [
        (Cart, "total", [], "done"),
        (LockedCart, "total", ["LockedCart.guard"], "done"),
        (LockedCart, "guard", ["LockedCart.guard"], "failed"),
        (lambda prices: ScannedCart(prices, 100_000), "scan", [], "done"),
        (lambda prices: ScannedCart(prices, 3_500_000), "total", ["ScannedCart.scan"], "done"),
    ],
)
def test_only_a_later_run_that_reads_a_missing_attribute_fails(
    m, model, caplog, *, make, reads, missing, stage
):
    types = pytest.importorskip("langgraph.types")

    def look(state):
        read.append(getattr(state["cart"], reads))

    def refund(state):
        if types.interrupt("Refund?", response_schema=bool):
            look(state)

    read = []
    desk = Desk(m, model, caplog, replay=True)
    graph = durable(chain(lambda _: {"cart": make([10, 20])}, look, refund, state=State))
    shown = desk.run(handler_of(graph, "invoke", {}, read=lambda _: None))
    assert (shown.stage, len(desk.questions), left_out(caplog)) == (stage, 1, missing)
    if stage == "done":
        assert read == [read[0]] * 2
    else:
        assert len(read) == 1 and "no attribute 'guard'" in shown["attempts"][-1]["reason"]


@pytest.mark.full
def test_attributes_are_left_out_once_the_line_has_no_room_for_them(m, model, caplog, monkeypatch):
    pytest.importorskip("langgraph")

    def first(_):
        return {"cart": ScannedCart([1], 45_000)}

    def second(_):
        return {"cart": ScannedCart([2], 45_000)}

    monkeypatch.setattr(steps, "CHARACTERS_MAX", 100_000)
    graph = durable(chain(first, second, state=State))
    handler = handler_of(graph, "invoke", {}, read=lambda _: None)
    assert Desk(m, model, caplog, replay=True).run(handler).stage == "done"
    assert left_out(caplog) == ["ScannedCart.scan"]


@pytest.mark.full
@pytest.mark.parametrize("framework", ["langchain", "agents"], indirect=True)
def test_a_tools_result_loses_an_attribute_that_is_too_large(framework, m, model, caplog):
    async def scan() -> Any:
        """Scan the cart."""
        cart = ScannedCart([1], 3_500_000)
        return cart if framework is OpenAiAgents else ("scanned", cart)

    async def handler(_):
        await framework(scan).run(plan([call("scan")]))

    if framework is LangChain:
        from langchain_core.tools import tool

        scan = tool(scan, response_format="content_and_artifact")
    assert Desk(m, model, caplog, replay=True).run(handler).stage == "done"
    assert left_out(caplog) == ["ScannedCart.scan"]
