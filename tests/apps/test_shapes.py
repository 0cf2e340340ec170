"""
Inputs and results arrive as their declared types, or are refused with the name of the field.

Several cases come from reports about Temporal's converter (sdk-python 78 and 1032) and pyserde's
(292).
"""

import enum
import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Annotated, Any, Generic, Literal, NewType, TypedDict, TypeVar
from uuid import UUID

import attrs
import pytest
from pydantic import BaseModel, Field, SecretStr

import mesh
from mesh.api.sdk.app.shapes import decoded, encoded

UserId = NewType("UserId", str)
T = TypeVar("T")


class Sku(str):
    __slots__ = ()


class Size(enum.StrEnum):
    SMALL = "small"


class Level(enum.IntEnum):
    HIGH = 3


@dataclass
class Line:
    sku: str
    count: int = 1


@dataclass
class Gift(Line):
    note: str = ""


@dataclass
class Options:
    is_quick: bool = False


@dataclass
class Order:
    id: UUID
    at: datetime
    lines: list[Line] = field(default_factory=list)


@dataclass
class Page(Generic[T]):
    items: list[T]


@attrs.frozen
class Parcel:
    order: Order
    weight: float


class Row(TypedDict):
    day: date


class Cat(BaseModel):
    kind: Literal["cat"] = "cat"
    lives: int = Field(alias="Lives", ge=0)
    tags: set[str] = set()


class Dog(BaseModel):
    kind: Literal["dog"] = "dog"


class Login(BaseModel):
    password: SecretStr


ORDER = Order(UUID(int=7), datetime(2027, 1, 4, 12, tzinfo=UTC), [Line("a", 2)])
SOUND = [
    (Order, ORDER),
    (Parcel, Parcel(ORDER, 1.5)),
    (Page[Line], Page([Line("a")])),
    (list[dict[str, Line]] | None, [{"x": Line("a")}]),
    (list[int] | dict[str, Line], {"x": Line("a")}),
    (Mapping[str, Line], {"x": Line("a")}),
    (Sequence[Line], [Line("a")]),
    (tuple[Line, ...], (Line("a"),)),
    (tuple[int, str], (1, "a")),
    (Line | Order, ORDER),
    (Line | Gift, Gift("a")),
    (float | int, 1.5),
    (date | None, None),
    (list[str | Options], [Options(True), "something"]),
    (dict[UserId, int], {UserId("u"): 1}),
    (dict[Sku, int], {Sku("s"): 1}),
    (UserId, UserId("u")),
    (Size, Size.SMALL),
    (Level, Level.HIGH),
    (Literal["a", "b"], "b"),
    (Annotated[int, "a count"], 3),
    (int | str, "5"),
    (Row, {"day": date(2027, 1, 4)}),
    (Decimal, Decimal("0.10")),
    (Path, Path("a/b")),
    (Cat, Cat(Lives=9, tags={"a", "b"})),
    (Cat | Dog, Dog()),
    (list[Cat | Dog | None], [None, Cat(Lives=1)]),
    (mesh.JsonValue, {"a": [1, None]}),
    (Any, {"a": 1}),
    (dict, {"a": 1}),
    (list, [1, "a"]),
    (None, None),
]


def _id(parameter):
    """Pytest's workers must agree on it, so it cannot show a value, which may hold a set."""
    return getattr(parameter, "__name__", type(parameter).__name__)


@pytest.mark.parametrize(("kind", "value"), SOUND, ids=_id)
def test_a_value_arrives_as_it_was_sent(kind, value):
    sent = json.dumps(encoded(value, kind, "the input", is_exact=True))
    arrived = decoded(json.loads(sent), kind, "the input")

    assert (arrived, type(arrived)) == (value, type(value))


@pytest.mark.parametrize(
    ("kind", "value", "named"),
    [
        (Order, Order(UUID(int=1), ORDER.at, [Line("a", "2")]), "lines[0].count"),
        (Order, {"id": "x", "at": "2027-01-04"}, "at id"),
        (Order, {"at": "2027-01-04"}, "at id"),
        (Order, 5, "Order"),
        (Options, "abc", "Options"),
        (Line, Gift("a", note="for you"), "note"),
        (Line, {"sku": "a", "cuont": 2}, "cuont"),
        (list[str], "abc", "no list"),
        (Sequence[str], "abc", "no list"),
        (int, "5", "no int"),
        (int, True, "no int"),
        (int, 1.5, "no int"),
        (str, 5, "no str"),
        (Size, "huge", "Size"),
        (Cat, {"lives": -1}, "lives"),
        (list[Cat], [{"lives": "many"}], "lives"),
        (None, 0, "no None"),
        (set[str], {"a"}, "set"),
        (bytes, b"a", "bytes"),
        (timedelta, timedelta(1), "timedelta"),
        (dict[int, str], {1: "a"}, "int key"),
        (float, float("nan"), "nan"),
        (list[Login], [Login(password="hunter2")], "[0]['password']"),
    ],
    ids=_id,
)
def test_a_wrong_value_is_refused_with_its_place(kind, value, named):
    with pytest.raises(mesh.UsageError) as caught:
        encoded(value, kind, "the input", is_exact=True)

    assert named in caught.value.message
    assert "hunter2" not in caught.value.message


def test_a_worker_ignores_a_field_of_newer_code_and_gives_an_older_input_its_default():
    assert decoded({"sku": "a", "colour": "red"}, Line, "the input") == Line("a", 1)


def draw(dice, depth):
    leaves = [None, True, 0, 1.5, "", "a", str(ORDER.id), "2027-01-04"]
    if not depth or dice.random() < 0.3:
        return dice.choice(leaves)
    if dice.random() < 0.4:
        return [draw(dice, depth - 1) for _ in range(dice.randint(0, 2))]
    names = dice.sample(["id", "at", "lines", "sku", "count", "lives", "kind", "day"], 3)
    return {name: draw(dice, depth - 1) for name in names}


def test_any_json_is_either_refused_or_becomes_a_value_that_can_be_sent_again():
    dice = Random(1)
    accepted = 0
    for _ in range(1_000):
        kind, _ = dice.choice(SOUND)
        try:
            value = decoded(draw(dice, 3), kind, "the input")
        except mesh.UsageError:
            continue
        accepted += 1
        assert decoded(encoded(value, kind, "the input"), kind, "the input") == value
    assert accepted > 100
