"""`returns=` gives what the step's function has returned, or else says so."""

import subprocess
import sys
from dataclasses import dataclass, field
from datetime import date
from decimal import Decimal
from typing import Annotated

import pydantic
import pytest

import mesh
from mesh.api.sdk.replay.returns import converter_of
from mesh.api.sdk.typed.converter import Converter, Role
from mesh.api.sdk.values import result_json
from tests.cli.machine import ROOT
from tests.mesh.api.sdk.stepping import PLAN, Pair, serve
from tests.mesh.api.sdk.typed.trips import arrival, loaded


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


class Reply(pydantic.BaseModel):
    raw: str = pydantic.Field("", exclude=True)


class Order(pydantic.BaseModel, extra="forbid"):
    price: int = pydantic.Field(alias="Price")

    @pydantic.computed_field
    def doubled(self) -> int:
        return 2 * self.price


def through(value, kind):
    return arrival(kind, value, Role.CONVERSION)


def change_of(value, kind):
    return Converter(kind, Role.CONVERSION).pack_step(value, "it")[1]


def rejected_draft():
    draft = Draft()
    draft.is_approved = False
    return draft


@pytest.mark.parametrize(
    ("value", "kind", "words"),
    [
        ({"is_approved": "false"}, Refund, "'false' is no bool"),
        ("no", bool, "'no' is no bool"),
        (Refund(amount=29.99), Refund, "29.99 is no int"),
        ([Refund(email=None)], list[Refund], "None is no str"),
    ],
)
def test_a_conversion_that_is_surely_wrong_is_refused(value, kind, words):
    with pytest.raises(mesh.UsageError, match=words):
        through(value, kind)


@pytest.mark.parametrize(
    ("value", "kind", "place"),
    [
        (Reply(raw="all of it"), Reply, "raw cannot be restored"),
        ({"cents": 3}, Price, "cents"),
        (Price(3), Refund, "was a Price"),
        ({"amount": "30"}, Refund, "amount"),
        ({"currency": "EUR"}, Refund, "currency"),
        ([Login(key="hunter2")], list[Login], "key"),
    ],
)
def test_any_other_change_is_named(value, kind, place):
    assert place in change_of(value, kind).message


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
    assert change_of(value, kind) is None


def test_a_result_without_returns_keeps_its_computed_fields():
    assert result_json(Order(Price=3), "it") == '{"price": 3, "doubled": 6}'


@pytest.mark.parametrize("role", [Role.RESULT, Role.STEP, Role.CONVERSION])
@pytest.mark.parametrize("value", [rejected_draft(), Price(3)])
def test_a_field_keeps_the_value_that_its_class_would_replace(value, role):
    assert arrival(type(value), value, role) == value


def test_a_refused_result_is_kept_for_a_class_that_can_hold_it():
    @dataclass
    class Wider(Refund):
        currency: str = ""

    @dataclass
    class Credit:
        amount: int

    value = {"currency": "EUR"}
    with pytest.raises(mesh.UsageError, match="currency"):
        arrival(Refund, value, Role.STEP)
    assert arrival(Refund, value, Role.STEP, receiver=Wider) == Wider(currency="EUR")
    with pytest.raises(mesh.UsageError, match="a Credit is no Refund"):
        arrival(Refund, Credit(3), Role.STEP)
    assert arrival(Refund, Credit(3), Role.STEP, receiver=Refund | Credit) == Credit(3)


@pytest.mark.parametrize(
    ("text", "kind", "value"),
    [
        (
            '{"amount": "30", "email": 7, "is_approved": 1, "more": 2}',
            Refund,
            Refund(30, "7", True),
        ),
        ("1", float | int, 1),
        ('"1.5"', Decimal | str, "1.5"),
        ('{"1": [2]}', dict[int, set[int]], {1: {2}}),
    ],
)
def test_a_result_that_an_earlier_release_has_stored_still_loads(text, kind, value):
    assert repr(loaded(kind, text, Role.STEP)) == repr(value)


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
    assert change_of(response, ChatCompletion) is None
    assert read.model_dump(exclude_unset=True) == response.model_dump(exclude_unset=True)


@pytest.mark.integration
def test_a_change_is_logged(m, jobs, caplog):
    task = m.create("Agent", under=jobs)
    serve(m, lambda task: task.step("price", dict, cents=3, returns=Price).cents, task)
    assert "cents was 3, and is 300" in caplog.text


def test_an_annotation_may_have_metadata_that_cannot_be_hashed():
    assert converter_of(Annotated[int, {"unit": "cents"}]).pack_step(3, "a price")[0].text == "3"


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
