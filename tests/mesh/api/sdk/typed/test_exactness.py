"""Within a written annotation, a value keeps its class and its state, or is refused."""

import enum
import threading
from collections import ChainMap, Counter, defaultdict, deque
from dataclasses import dataclass, field
from datetime import date, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from functools import cached_property
from ipaddress import IPv4Address
from pathlib import Path
from types import MappingProxyType
from typing import Annotated, Any, Literal, TypedDict, TypeVar
from uuid import UUID

import pytest
from pydantic import (
    AfterValidator,
    BaseModel,
    Field,
    PositiveInt,
    PrivateAttr,
    StringConstraints,
    field_serializer,
    field_validator,
)

import mesh
from mesh.api.sdk.typed.annotations import NO_ANNOTATION
from mesh.api.sdk.typed.converter import Converter, Role
from mesh.api.sdk.typed.forms import json_of
from mesh.api.sdk.values import Changed, result_json
from tests.mesh.api.sdk.typed.drawn import BERLIN, Colour, Open, portrait
from tests.mesh.api.sdk.typed.trips import arrival, loaded

T = TypeVar("T")
PRICE = Decimal("9.50")
ROW = {
    "price": PRICE,
    "day": date(2027, 1, 4),
    "at": datetime(2027, 1, 4, tzinfo=BERLIN),
    "id": UUID(int=7),
    "path": Path("a"),
    "raw": b"a",
    "span": timedelta(1),
    "pair": (1, PRICE),
    "share": Fraction(1, 3),
    "host": IPv4Address(1),
    "tags": {"a"},
    "by_id": {7: PRICE},
}


@dataclass
class Line:
    price: Decimal


@dataclass
class Gift(Line):
    pass


class Size(enum.StrEnum):
    SMALL = "small"


class Prices(dict[str, Decimal]):
    pass


class Index[V](dict[str, V]):
    pass


class Days(Index[list[date]]):
    pass


class Tagged[V](list):
    pass


class Rates(TypedDict, extra_items=Decimal):
    name: str


class MoreRates(Rates):
    day: date


class Closed(TypedDict, closed=True):
    name: str


class Loose(TypedDict):
    name: str


@dataclass
class Priced[V = Decimal]:
    price: V


@dataclass
class Either[V: (Line, date)]:
    value: V


class Quote(BaseModel):
    cents: int
    _discount: int = 0
    _lock: Any = PrivateAttr(default_factory=threading.Lock)


@dataclass
class Offer:
    cents: int

    def __post_init__(self):
        self._discount = 0

    @cached_property
    def total(self):
        return self.cents - self._discount


class Parsed(BaseModel):
    content: Any

    @field_validator("content")
    @classmethod
    def as_line(cls, content):
        return Line(Decimal(content["price"])) if isinstance(content, dict) else content


class Cat(BaseModel):
    kind: Literal["cat"]


class Dog(BaseModel):
    kind: Literal["dog"]


@dataclass
class Basket:
    counts: dict[Annotated[str, StringConstraints(pattern="^[a-z]+$")], PositiveInt]
    share: Annotated[int | None, Field(le=100)] = None
    notes: Annotated[list[str], Field(max_length=1)] = field(default_factory=list)


def discounted(record):
    record._discount = 300
    return record


def _id(parameter):
    return getattr(parameter, "__name__", type(parameter).__name__)


@pytest.mark.parametrize(
    ("kind", "value"),
    [
        (Any, ROW),
        (Any, PRICE),
        (dict, ROW),
        (list, [ROW]),
        (list[dict[str, Any]], [ROW]),
        (mesh.JsonValue, ROW),
        (str | Any, PRICE),
        (Decimal | Any, "9.50"),
        (list[Any] | list[Line], [Line(PRICE)]),
        (Loose, {"name": "a", **ROW}),
        (Open, Open(content=ROW, more=ROW)),
        (Parsed, Parsed(content=Line(PRICE))),
        (frozendict[str, Line], frozendict(a=Line(PRICE))),
        (Prices, Prices(tea=PRICE)),
        (Index[Line], Index(tea=Line(PRICE))),
        (Days, Days(a=[date(2027, 1, 4)])),
        (MoreRates, {"name": "a", "day": date(2027, 1, 4), "tea": PRICE}),
        (Priced, Priced(PRICE)),
        (Either, Either(Line(PRICE))),
        (deque[int], deque([1], maxlen=2)),
        (Any, [defaultdict(int, a=1), Counter("aab")]),
        (Basket, Basket({"a": 1}, 100, ["a"])),
        (PositiveInt | Annotated[int, Field(lt=0)], -1),
        (Annotated[list[int], Field(strict=True, fail_fast=True)], [1]),
        (Annotated[int | str, Field(union_mode="left_to_right")], 1),
        (Annotated[Cat | Dog, Field(discriminator="kind")], Dog(kind="dog")),
    ],
    ids=_id,
)
def test_a_value_keeps_its_class(kind, value):
    for role in Role:
        Converter(kind, role).check("it")
        assert portrait(arrival(kind, value, role)) == portrait(value)


@pytest.mark.parametrize(
    ("kind", "text", "value"),
    [
        (Prices, '{"tea": "9.50"}', Prices(tea=PRICE)),
        (Rates, '{"name": "a", "tea": "9.50"}', {"name": "a", "tea": PRICE}),
        (Priced, '{"price": "9.50"}', Priced(PRICE)),
        (dict[str, Any], '{"price": "9.50"}', {"price": "9.50"}),
    ],
    ids=_id,
)
def test_json_without_details_gets_the_declared_classes(kind, text, value):
    assert portrait(loaded(kind, text)) == portrait(value)


REFUSED = [
    (Any, Line(PRICE), "Any cannot restore a Line"),
    (list[dict[str, Any]], [{"a": Line(PRICE)}], "a Line at [0].a"),
    (dict, {"size": Size.SMALL}, "a Size at size"),
    (dict, {Size.SMALL: 1}, "Size as a key"),
    (dict, {1: 1, "a": 1}, "int or str as a key"),
    (list, [type("Decimal", (Decimal,), {})(1)], "cannot restore a Decimal"),
    (Open, Open(content=1, more=Colour.RED), "a Colour at more"),
    (Quote, discounted(Quote(cents=1)), "_discount"),
    (list[Offer], [discounted(Offer(1))], "_discount"),
    (Closed, {"name": "a", "more": 1}, "closed"),
    (PositiveInt, -5, "greater than 0"),
    (Basket, Basket({"a": 0}), "at counts.a"),
    (Basket, Basket({"A": 1}), "pattern"),
    (Basket, Basket({}, 5_000), "at share"),
    (Basket, Basket({}, notes=["a", "b"]), "at notes"),
    (Annotated[str, AfterValidator(str.upper)], "a", "would make 'A' of 'a'"),
    (tuple[Priced[int], Priced[PositiveInt]], (Priced(0), Priced(0)), "at [1].price"),
]


@pytest.mark.parametrize("role", Role)
@pytest.mark.parametrize(("kind", "value", "words"), REFUSED, ids=_id)
def test_any_other_value_is_refused(kind, value, words, role):
    with pytest.raises(mesh.UsageError) as caught:
        arrival(kind, value, role)
    assert words in caught.value.message


@pytest.mark.parametrize(("kind", "value", "words"), REFUSED, ids=_id)
def test_a_refused_result_of_a_step_is_stored(kind, value, words):
    packed, _ = Converter(kind, Role.STEP).pack_step(value, words)
    assert packed.plain is not None


def test_a_factory_that_cannot_be_named_is_refused():
    with pytest.raises(mesh.UsageError, match="default_factory"):
        arrival(defaultdict[str, int], defaultdict(lambda: 5))


def test_an_input_of_a_subclass_is_not_converted_to_another_member_of_a_union():
    with pytest.raises(mesh.UsageError, match="a Gift is no"):
        arrival(Line | dict, Gift(PRICE))


def test_a_stored_result_comes_back_once_the_annotation_names_its_class():
    sent = {"a": Line(PRICE)}
    assert arrival(dict[str, Any], sent, Role.STEP, receiver=dict[str, Gift | Line]) == sent
    assert arrival(dict, {"a": PRICE}, Role.STEP, receiver=dict[str, str | Decimal]) == {"a": PRICE}
    assert arrival(PositiveInt, -5, Role.STEP, receiver=int) == -5


def test_a_result_without_its_private_attribute_never_passes_for_a_whole_one():
    class Corrected(BaseModel):
        cents: int
        discount: int = 0

    with pytest.raises(Changed, match="stored without the value of _discount"):
        arrival(Quote, discounted(Quote(cents=1)), Role.STEP, receiver=Corrected)


def test_private_state_that_the_class_makes_again_is_no_change():
    offer = Offer(5)
    assert offer.total == arrival(Offer, offer).total
    assert arrival(Quote, Quote(cents=1)).cents == 1


def test_a_constraint_holds_for_any_input_but_spares_a_result_that_is_stored():
    with pytest.raises(mesh.UsageError, match="greater than 0"):
        loaded(PositiveInt, "-5")
    assert loaded(PositiveInt, "-5", Role.STEP) == loaded(PositiveInt, "-5", Role.RESULT) == -5


def test_without_an_annotation_a_value_arrives_as_its_json():
    sent = {"price": PRICE, "line": Line(PRICE), "pair": (1, 2)}
    plain = {"price": "9.50", "line": {"price": "9.50"}, "pair": [1, 2]}
    assert arrival(NO_ANNOTATION, sent, Role.RESULT) == plain


def test_a_record_that_is_converted_to_a_dictionary_keeps_the_classes_of_its_fields():
    class Order(BaseModel):
        line: Line
        colour: Colour

    order = Order(line=Line(PRICE), colour=Colour.RED)
    assert arrival(dict, order, Role.CONVERSION) == {"line": {"price": PRICE}, "colour": "red"}


@pytest.mark.parametrize(
    "kind",
    [ChainMap[str, date], MappingProxyType[str, date], Tagged[date], tuple[int, *tuple[date, ...]]],
    ids=_id,
)
def test_a_type_whose_arguments_are_not_read_is_refused_at_its_declaration(kind):
    def takes(task, value): ...

    def gives(): ...

    takes.__annotations__ = {"value": list[kind]}
    gives.__annotations__ = {"return": kind}
    with pytest.raises(mesh.UsageError, match="the arguments of"):
        mesh.App("Shop").handler(takes)
    with pytest.raises(mesh.UsageError, match="the arguments of"):
        mesh.step(gives)


class Basketful(BaseModel, serialize_by_alias=True, validate_by_name=True):
    tags: set[str] = Field(alias="Tags")
    groups: dict[str, list[frozenset[str]]]
    ids: set[int]
    joined: set[str]

    @field_serializer("joined")
    def join(self, joined):
        return ",".join(sorted(joined))


def test_the_sets_in_a_model_are_sorted_unless_stored_keys_depend_on_their_order():
    letters = list("abcdefgh")
    value = Basketful(Tags=letters, groups={"a": [letters]}, ids={2, 10}, joined={"b", "a"})
    plain = loaded(NO_ANNOTATION, result_json(value, "it"))
    ids = list(value.ids)
    assert plain == {"Tags": letters, "groups": {"a": [letters]}, "ids": ids, "joined": "a,b"}


@pytest.mark.full
@pytest.mark.parametrize("role", [Role.RESULT, Role.STEP, Role.CONVERSION])
def test_the_responses_of_providers_and_frameworks_arrive(role):
    from anthropic.types import Message
    from google.genai.types import GenerateContentResponse
    from langchain_core.messages import AIMessage
    from openai.types.chat import ChatCompletion
    from pydantic_ai.messages import ModelResponse, TextPart

    class Reply(BaseModel):
        _request_id: str | None = None

    message = {"role": "assistant", "content": "Hello"}
    with_ids = [
        ChatCompletion.construct(id="c", choices=[{"index": 0, "message": message}], more={"a": 1}),
        Message.construct(id="m", content=[{"type": "text", "text": "Hello"}]),
        Reply(),
    ]
    for response in with_ids:
        response._request_id = "req_1"
    others = [
        GenerateContentResponse(candidates=[{"content": {"parts": [{"text": "Hello"}]}}]),
        ModelResponse([TextPart("Hello")], provider_details={"cost": PRICE}),
        AIMessage("Hello", response_metadata={"reason": Size.SMALL}),
    ]
    for response in [*with_ids, *others]:
        arrived = arrival(type(response), response, role)
        assert type(arrived) is type(response)
        assert json_of(arrived) == json_of(response)
    parsed = AIMessage("", additional_kwargs={"parsed": Cat(kind="cat")})
    assert arrival(AIMessage, parsed, role).additional_kwargs == {"parsed": {"kind": "cat"}}
