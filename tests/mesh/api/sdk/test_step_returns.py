"""`returns=` gives what the step's function has returned, or else says so."""

import subprocess
import sys
from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal

import pydantic
import pytest

import mesh
from mesh.api.sdk.replay.returns import changed_part, restored, text_for
from tests.cli.machine import ROOT
from tests.mesh.api.sdk.stepping import PLAN, Pair, serve


@dataclass
class Refund:
    amount: int = 0
    email: str = ""
    is_approved: bool = False
    rate: Decimal | None = None
    day: date | None = None


@dataclass
class Draft:
    is_approved: bool = field(init=False, default=True)


@dataclass
class Price:
    cents: int

    def __post_init__(self):
        self.cents *= 100


class Login(pydantic.BaseModel):
    key: pydantic.SecretStr


class Order(pydantic.BaseModel, extra="forbid"):
    price: int = pydantic.Field(alias="Price")

    @pydantic.computed_field
    def doubled(self) -> int:
        return 2 * self.price


def through(value, kind):
    return restored(text_for(value, kind, "read"), kind, "read")


def rejected_draft():
    draft = Draft()
    draft.is_approved = False
    return draft


@pytest.mark.parametrize(
    ("value", "kind", "words"),
    [
        ({"is_approved": "false"}, Refund, "'false' is no bool"),
        ("no", bool, "'no' is no bool"),
        (Refund(amount=29.99), Refund, "29.99 is no whole number"),
        ([Refund(email=None)], list[Refund], "None is no text"),
    ],
)
def test_a_conversion_that_is_surely_wrong_is_refused(value, kind, words):
    with pytest.raises(mesh.UsageError, match=words):
        through(value, kind)


@pytest.mark.parametrize(
    ("value", "kind", "place"),
    [
        (rejected_draft(), Draft, "is_approved"),
        (Price(3), Price, "cents"),
        ({"amount": "30"}, Refund, "amount"),
        ({"currency": "EUR"}, Refund, "currency"),
        ([Login(key="hunter2")], list[Login], "key"),
    ],
)
def test_any_other_change_is_named(value, kind, place):
    assert place in changed_part(value, through(value, kind))


@pytest.mark.parametrize(
    ("value", "kind"),
    [
        (Pair([PLAN], (1, 2)), Pair),
        ({"amount": 30.0, "rate": 29.99, "day": "2026-01-02"}, Refund),
        (["b", "a"], set[str]),
        ({"Price": 3}, Order),
        ([Order(Price=3)], list[Order]),
        (None, int | None),
    ],
)
def test_the_same_value_in_another_form_is_no_change(value, kind):
    assert changed_part(value, through(value, kind)) is None


def test_a_result_without_returns_keeps_its_computed_fields():
    assert through(Order(Price=3), None) == {"price": 3, "doubled": 6}


@pytest.mark.full
def test_a_clients_response_is_read_back_although_its_class_does_not_list_a_value():
    from openai.types.chat import ChatCompletion

    message = {"role": "assistant", "content": "Hello"}
    response = ChatCompletion.construct(
        id="c", object="chat.completion", created=1, model="m", service_tier="on_demand",
        choices=[{"index": 0, "finish_reason": "eos", "message": message}], x_groq={"id": "r"},
    )  # fmt: skip
    read = through(response, ChatCompletion)
    assert (read.choices[0].message.content, read.service_tier) == ("Hello", "on_demand")
    assert changed_part(response, read) is None


@pytest.mark.integration
def test_a_change_is_logged(m, jobs, caplog):
    task = m.create("Agent", under=jobs)
    serve(m, lambda task: task.step("price", Price, 3, returns=Price).cents, task)
    assert "['cents'] was 300, and is 30000" in caplog.text


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_the_type_of_a_step_follows_returns():
    program = """
from typing import assert_type
import mesh
async def awaiting(task: mesh.Task) -> None:
    assert_type(await task.step("a", list, returns=list[int]), list[int])
    assert_type(await task.step("a", list), mesh.JsonValue)
def plain(task: mesh.BlockingTask) -> None:
    assert_type(task.step("a", int, returns=int), int)
"""
    command = [sys.executable, "-m", "mypy", "--config-file=", "--follow-imports=silent", "-c"]
    done = subprocess.run(
        [*command, program], cwd=ROOT, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout
