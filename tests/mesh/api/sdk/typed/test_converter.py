"""
Inputs and results arrive as their declared types, or are refused with the name of the field.

Several cases come from reports about Temporal's converter (sdk-python 78, 676 and 1032),
pyserde's (292, 763 and 766), dacite's (239) and Taskiq's (605).
"""

import enum
import json
from collections import Counter, OrderedDict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import InitVar, dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from decimal import Decimal
from pathlib import Path
from random import Random
from typing import Annotated, Any, Generic, Literal, NewType, NotRequired, Self, TypedDict, TypeVar
from uuid import UUID

import attrs
import pytest
from pydantic import AwareDatetime, BaseModel, Field, RootModel, SecretStr, create_model
from typing_extensions import ReadOnly

import mesh
from mesh.api.sdk.typed.converter import Converter, Role
from tests.mesh.api.sdk.typed.drawn import BERLIN, Colour, portrait
from tests.mesh.api.sdk.typed.trips import arrival, loaded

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


class Named(str, enum.Enum):  # noqa: UP042 - the older form is the subject
    ONE = "one"


class Rights(enum.IntFlag):
    READ = 1
    WRITE = 2


class Planet(enum.Enum):
    EARTH = (6e24, date(2027, 1, 4))


@dataclass
class Charge:
    cents: int


@dataclass
class Refund:
    cents: int


class Entry(BaseModel):
    what: Charge | Refund
    offset: str | timedelta | None = None
    at: AwareDatetime | None = None


class Index(BaseModel):
    """`dict()` takes an object with this field for a mapping."""

    keys: list[str] = []


class Entries(RootModel[list[Entry]]):
    pass


@dataclass
class Section:
    parts: list["Section"]
    first: Self | None = None
    extra: mesh.JsonValue = None


@dataclass
class Lines(Page[Line]):
    pass


class Quoted(TypedDict):
    day: "ReadOnly[date]"
    note: "NotRequired[str]"


@dataclass
class Admin:
    is_admin: bool = field(init=False, default=False)


class Nameless(tzinfo):
    def utcoffset(self, moment):
        return moment and timedelta(hours=1)


Tree = list["Tree"] | date
NINE = datetime(2027, 3, 27, 9, tzinfo=BERLIN)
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
    (Charge | Refund, Refund(1)),
    (str | Decimal, Decimal("1.5")),
    (Path | str, "a"),
    (date | datetime, NINE),
    (float | int, 1),
    (time, time(9, tzinfo=BERLIN)),
    (Sequence[int], (1, 2)),
    (Entry, Entry(what=Refund(1), offset=timedelta(hours=2))),
    (Entries, Entries([Entry(what=Refund(1), at=NINE)])),
    (Section, Section([Section([])], Section([]), {"a": [{"b": 1}]})),
    (Index, Index(keys=["a"])),
    (Lines, Lines([Line("a")])),
    (Quoted, {"day": date(2027, 1, 4)}),
    (Named, Named.ONE),
    (Planet, Planet.EARTH),
    (dict[Rights, str], {Rights.READ | Rights.WRITE: "a"}),
    (dict[Level, dict[float, bool]], {Level.HIGH: {1.5: True}}),
    (dict[Colour, str], {Colour.ONE: "a", Colour.RED: "b"}),
    (dict[bool, int], {False: 1}),
    (OrderedDict[str, Line], OrderedDict(x=Line("a"))),
    (Counter[str], Counter("aab")),
    (set[str], {"a", "b"}),
    (bytes, b"\xff"),
    (timedelta, timedelta(1)),
]


def _id(parameter):
    """Pytest's workers must agree on it, so it cannot show a value, which may hold a set."""
    return getattr(parameter, "__name__", type(parameter).__name__)


@pytest.mark.parametrize(("kind", "value"), SOUND, ids=_id)
def test_a_value_arrives_as_it_was_sent(kind, value):
    for role in Role:
        Converter(kind, role).check("it")
        assert portrait(arrival(kind, value, role)) == portrait(value)


def test_a_quoted_name_is_found_in_the_functions_module():
    converter = Converter(Tree, Role.INPUT, globals())
    assert converter.unpack([["2027-01-04"], []], "", "it") == [[date(2027, 1, 4)], []]


@pytest.mark.parametrize(
    ("kind", "value", "named"),
    [
        (Order, Order(UUID(int=1), ORDER.at, [Line("a", "2")]), "lines[0].count"),
        (Order, {"id": "x", "at": "2027-01-04"}, "at id"),
        (Order, {"at": "2027-01-04"}, "at id"),
        (Order, 5, "Order"),
        (Options, "abc", "Options"),
        (Line, Gift("a", note="for you"), "a Gift is no Line"),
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
        (Charge, Refund(1), "a Refund is no Charge"),
        (Charge | Line, Refund(1), "a Refund is no Charge"),
        (Sequence[Line], [Line("a", "2")], "[0].count"),
        (datetime, datetime(2027, 1, 4, tzinfo=Nameless()), "ZoneInfo"),
        (list[Any], [range(3)], "range"),
        (float, float("nan"), "nan"),
        (list[Login], [Login(password="hunter2")], "[0]['password']"),
    ],
    ids=_id,
)
def test_a_wrong_value_is_refused_with_its_place(kind, value, named):
    with pytest.raises(mesh.UsageError) as caught:
        arrival(kind, value)

    assert named in caught.value.message
    assert "hunter2" not in caught.value.message


def test_a_worker_ignores_a_field_of_newer_code_and_gives_an_older_input_its_default():
    assert loaded(Line, '{"sku": "a", "colour": "red"}') == Line("a", 1)


def test_a_union_keeps_its_meaning_when_its_members_change():
    newer = make_dataclass("Gift", [("size", int, 0)], bases=(Gift,))

    assert arrival(Charge | Refund, Charge(1), receiver=Refund | Charge) == Charge(1)
    assert arrival(Line | Gift, Gift("a"), receiver=Line | newer) == newer("a")
    with pytest.raises(mesh.UsageError, match="a Refund is no"):
        arrival(Charge | Refund, Refund(1), receiver=Charge | Line)


def test_a_receiver_without_a_type_gets_the_json():
    sent = Entry(what=Refund(1))
    loose = create_model("Entry", what=(Any, ...))

    assert arrival(Charge | Refund, sent.what, receiver=Any) == {"cents": 1}
    assert arrival(Entry, sent, receiver=loose).what == {"cents": 1}


def test_two_classes_of_one_name_are_told_apart():
    other = make_dataclass("Charge", [("cents", int)])
    assert type(arrival(Charge | other, other(1))) is other


def test_a_value_that_its_json_describes_has_no_details():
    for kind, value in (Order, ORDER), (Cat | Dog, Dog(kind="dog")), (int | float | str, 1):
        assert Converter(kind, Role.INPUT).pack(value, "it").details == ""


def test_details_hold_no_data():
    details = (
        Converter(dict[str, Entry], Role.INPUT).pack({"ann": Entry(what=Refund(77))}, "it").details
    )
    assert "Refund" in details
    assert "ann" not in details
    assert "77" not in details


def test_the_details_of_a_long_list_are_short():
    entries = [Charge(1), Refund(1)] * 1_000
    packed = Converter(list[Charge | Refund], Role.INPUT).pack(entries, "it")
    assert len(packed.details) < 400
    assert loaded(list[Charge | Refund], packed.text, details=packed.details) == entries


def test_details_cannot_overrule_the_class_of_an_input():
    text, details = '{"is_admin": true}', '{"in": {"is_admin": {"assign": 1}}}'
    assert loaded(Admin, text, Role.RESULT, details).is_admin
    assert not loaded(Admin, text, Role.INPUT, details).is_admin


def test_a_zone_whose_rules_differ_from_the_senders_keeps_the_instant():
    arrived = loaded(datetime, '"2027-01-04T09:00+03:00"', details='{"zone": "Europe/Berlin"}')
    assert (arrived.hour, arrived.tzinfo) == (7, BERLIN)


class Hidden(BaseModel):
    raw: str = Field("", exclude=True)


class Renamed(BaseModel, serialize_by_alias=True):
    cents: int = Field(serialization_alias="Cents")


@dataclass
class Salted:
    salt: InitVar[str]


@pytest.mark.parametrize(
    ("kind", "named"),
    [
        (Page[Random], "Random has no JSON form"),
        (Callable[[], int] | None, "Callable"),
        (list["Missing"], "Missing"),  # noqa: F821 - the subject
        (list[Login], "asterisks"),
        (Hidden, "raw"),
        (Renamed, "Cents"),
        (Salted, "salt"),
        (dict[int | str, int], "key"),
        (dict[datetime, int], "key"),
    ],
    ids=_id,
)
def test_a_type_whose_results_cannot_arrive_is_refused_beforehand(kind, named):
    with pytest.raises(mesh.UsageError, match=named):
        Converter(kind, Role.RESULT).check("it")


class Holder(BaseModel):
    content: Any


@pytest.mark.parametrize("wrap", [list, Page, lambda it: Holder(content={"a": it})])
@pytest.mark.parametrize("kind", [Any, list | Page | Holder], ids=_id)
def test_a_huge_value_is_refused_without_being_expanded(kind, wrap):
    shared = [0]
    for _ in range(60):
        shared = [shared, shared]
    for value in shared, ["x" * 2**20] * 2**20:
        with pytest.raises(mesh.UsageError, match="the limit is"):
            arrival(kind, wrap(value))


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
            value = loaded(kind, json.dumps(draw(dice, 3)))
        except mesh.UsageError:
            continue
        accepted += 1
        assert arrival(kind, value) == value
    assert accepted > 100


def draw_details(dice, depth):
    values = [None, 1, "Refund", "Europe/Berlin", "../x", ["at"], [1], {}]
    names = dice.sample(["as", "set", "assign", "refused", "zone", "fold"], dice.randint(0, 2))
    details = {name: dice.choice(values) for name in names}
    if depth:
        inner = dice.choice([draw_details(dice, depth - 1)] * 3 + values)
        details["in"] = dice.choice([[inner], {"what": inner}, {"at": inner}, inner])
    return details


def test_any_details_are_either_refused_or_give_a_value_of_the_type():
    dice = Random(1)
    accepted = 0
    for _ in range(400):
        kind, value = dice.choice(SOUND)
        text = Converter(kind, Role.RESULT).pack(value, "it").text
        details = json.dumps(draw_details(dice, 2))[dice.choice((0, 0, 0, 1)) :]
        try:
            arrived = loaded(kind, text, Role.RESULT, details)
        except mesh.UsageError:
            continue
        accepted += 1
        assert arrival(kind, arrived, Role.RESULT) == arrived
    assert accepted > 100
