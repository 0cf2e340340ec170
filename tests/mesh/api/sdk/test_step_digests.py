"""Which two calls count as the same: as a repeat within a run, and by arguments between runs."""

import sqlite3
import threading
from collections import deque
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace

import pytest

from mesh.api.sdk.replay.digests import digests_of


@dataclass
class Order:
    number: int
    tags: frozenset = frozenset("ab")


class Page:
    def __init__(self, order):
        self.order = order

    def pay(self):
        return self.order


def call(function):
    return function()


def row(order):
    with closing(sqlite3.connect(":memory:")) as database:
        database.row_factory = sqlite3.Row
        return database.execute("select ? as number", [order]).fetchone()


def recursive(order):
    def pay():
        return order or pay()

    return pay


LOCKS = {1: threading.Lock(), 2: threading.Lock()}
#: Each makes the function and arguments of a call for an order.
EXPLICIT_CALLS = {
    "argument": lambda order: (str, order),
    "model": lambda order: (str, Order(order)),
    "beside a client": lambda order: (str, {"order": order, "client": LOCKS[1]}),
    "namespace": lambda order: (str, SimpleNamespace(order=deque([order]))),
    "view": lambda order: (str, {order: 1}.keys()),
    "row": lambda order: (str, row(order)),
    "partial": lambda order: (partial(str, order),),
    "partial with a keyword": lambda order: (partial(str, object=order),),
    "partial as an argument": lambda order: (call, partial(print, LOCKS[1], order)),
}
CALLS = {
    **EXPLICIT_CALLS,
    "object in a partial": lambda order: (call, partial(str, LOCKS[order])),
    "object": lambda order: (str, LOCKS[order]),
    "closure": lambda order: (lambda: order,),
    "default": lambda order: (lambda order=order: order,),
    "self": lambda order: (Page(order).pay,),
    "function as an argument": lambda order: (call, lambda: order),
    "method as an argument": lambda order: (call, Page(order).pay),
    "function in a partial": lambda order: (partial(call, lambda: order),),
    "recursion": lambda order: (recursive(order),),
}


def digests(function, *args):
    return digests_of(function, args, {}, salt="task")


@pytest.mark.parametrize("way", CALLS)
def test_a_repeat_is_told_from_the_next_item(way):
    first, repeat, following = (digests(*CALLS[way](order))[1] for order in (1, 1, 2))
    assert first == repeat != following


@pytest.mark.parametrize("way", CALLS)
def test_only_explicit_data_is_compared_between_runs(way):
    first, following = (digests(*CALLS[way](order))[0] for order in (1, 2))
    assert (first != following) == bool(first) == (way in EXPLICIT_CALLS)


def test_a_partial_is_the_same_as_the_call_that_it_makes():
    bound = digests_of(partial(print, 1, sep="-", end="?"), [2], {"end": "!"}, salt="task")
    assert bound == digests_of(print, [1, 2], {"sep": "-", "end": "!"}, salt="task")


@pytest.mark.full
def test_a_value_that_contains_itself_has_a_digest():
    cycle = []
    cycle += [cycle, cycle]
    assert digests(str, cycle)[0]


@pytest.mark.full
def test_a_request_of_the_real_client_does_not_change_its_methods_fingerprint():
    import openai

    from tests.mesh.api.sdk.provider import GPT, provider

    with provider() as mock, openai.OpenAI(base_url=f"{mock.url}/v1", api_key="dummy") as client:
        before = digests(client.chat.completions.create)[1]
        client.chat.completions.create(model=GPT, messages=[{"role": "user", "content": "Hi"}])
        assert digests(client.chat.completions.create)[1] == before
