"""Drawn annotations with their values, and a judge of sameness that shares no code with the SDK."""

import dataclasses
import enum
import operator
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable, Sequence
from datetime import UTC, date, datetime, time, timedelta, timezone
from decimal import Decimal
from functools import reduce
from itertools import count
from pathlib import Path
from random import Random
from types import new_class
from typing import Annotated, Any, Generic, Literal, NamedTuple, NotRequired, TypeVar
from uuid import UUID
from zoneinfo import ZoneInfo

import attrs
import pydantic
from typing_extensions import TypedDict

T = TypeVar("T")
BERLIN = ZoneInfo("Europe/Berlin")
ZONES = (None, UTC, timezone(timedelta(hours=-3.5)), BERLIN, ZoneInfo("America/New_York"))
#: An ordinary time, one that Berlin's clocks skip, and one that they show twice.
MOMENTS = ((2027, 1, 4, 9), (2027, 3, 28, 2, 30), (2027, 10, 31, 2, 30))
#: Most of these are also the JSON of another type.
TEXTS = ("", "é", "1", "1.50", "a/b", "2027-01-04", "red", "true", str(UUID(int=7)))


class Colour(enum.Enum):
    RED = "red"
    ONE = 1


class Level(enum.IntEnum):
    LOW = 1


@dataclasses.dataclass
class Page(Generic[T]):
    items: list[T]


class Box(pydantic.BaseModel, Generic[T]):
    content: T
    label: str | None = None


@dataclasses.dataclass
class Section(Generic[T]):
    value: T
    parts: list["Section[T]"]


class Thread(pydantic.BaseModel):
    at: datetime | None = None
    replies: list["Thread"] = []


class Open(pydantic.BaseModel, extra="allow"):
    content: Any


class Tagged(pydantic.BaseModel):
    tags: set[str]
    _count: int = 0

    def model_post_init(self, _):
        self._count = len(self.tags)


class Drawn(NamedTuple):
    kind: Any
    value: Callable[[], Any]


class Types:
    """Draws types. `kinds` has the names of the sorts that it has drawn."""

    def __init__(self, seed):
        self.dice = Random(seed)
        self.kinds = set()
        self._numbers = count()

    def draw(self, depth=3, *, in_model=False):
        makers = [self.leaf]
        if depth:
            makers += [self.union, self.union, self.twins, self.collection, self.mapping, self.row]
            makers += [self.dataclass, self.model, self.typed_dict, self.generic, self.recursive]
            # Pydantic has no schema for an attrs class.
            makers += [] if in_model else [self.attrs, self.subclass, self.derived]
            makers += [self.anything, self.anything, self.extra_items, self.variable]
            makers += [self.constrained, self.private, self.frozen]
        maker = self.dice.choice(makers)
        self.kinds.add(maker.__name__)
        return maker(lambda in_model=in_model: self.draw(depth - 1, in_model=in_model))

    def _name(self):
        return f"Class{next(self._numbers)}"

    def _one_of(self, kind, *values):
        return Drawn(kind, lambda: self.dice.choice(values))

    def _some(self, drawn):
        return [drawn.value() for _ in range(self.dice.randint(0, 2))]

    def _moment(self):
        pick = self.dice.choice
        return datetime(*pick(MOMENTS), tzinfo=pick(ZONES), fold=pick((0, 0, 1)))

    def key(self):
        return self.dice.choice(
            [
                self._one_of(str, *TEXTS),
                self._one_of(int, 0, 1, -7, 2**70),
                self._one_of(Level, Level.LOW),
                self._one_of(UUID, UUID(int=7)),
                self._one_of(date, date(2027, 1, 4)),
            ]
        )

    def leaf(self, _=None):
        return self.dice.choice(
            [
                *(self.key(), self.key(), self.key()),
                self._one_of(float, 1.0, 0.1, -2.5),
                self._one_of(bool, True, False),
                self._one_of(type(None), None),
                self._one_of(Decimal, Decimal("1.50"), Decimal(1), Decimal("1E+3")),
                self._one_of(Path, Path("a/b"), Path("1")),
                self._one_of(Colour, *Colour),
                self._one_of(Literal["red", 1], "red", 1),
                self._one_of(timedelta, timedelta(days=-1, microseconds=5)),
                self._one_of(bytes, b"", b"red"),
                Drawn(datetime, self._moment),
                Drawn(datetime, self._moment),
                Drawn(time, lambda: self._moment().timetz()),
            ]
        )

    def _either(self, members):
        kind = reduce(operator.or_, (it.kind for it in members))
        return Drawn(kind, lambda: self.dice.choice(members).value())

    def union(self, inner):
        return self._either([inner(), self.leaf(), self.dice.choice((self.leaf, inner))()])

    def twins(self, inner):
        """Two classes with the same fields, alone or each in a list."""
        make = self.dice.choice((self.dataclass, self.model))
        field = inner(in_model=True)
        members = [make(lambda **_: field) for _ in range(2)]
        if self.dice.random() < 0.3:
            members = [Drawn(list[it.kind], lambda it=it: self._some(it)) for it in members]
        return self._either(members)

    def collection(self, inner):
        cls = self.dice.choice((list, tuple, deque, set, frozenset, Sequence))
        member = self.key() if cls in {set, frozenset} else inner()
        kind = tuple[member.kind, ...] if cls is tuple else cls[member.kind]
        classes = (list, tuple) if cls is Sequence else (cls,)
        return Drawn(kind, lambda: self.dice.choice(classes)(self._some(member)))

    def mapping(self, inner):
        key, member = self.key(), inner()
        return Drawn(
            dict[key.kind, member.kind], lambda: {key.value(): it for it in self._some(member)}
        )

    def row(self, inner):
        first, second = inner(), self.leaf()
        if self.dice.random() < 0.5:
            return Drawn(tuple[first.kind, second.kind], lambda: (first.value(), second.value()))
        cls = NamedTuple(self._name(), [("a", first.kind), ("b", second.kind)])  # noqa: UP014 - its name is drawn
        return Drawn(cls, lambda: cls(first.value(), second.value()))

    def dataclass(self, inner):
        field = inner()
        habit = self.dice.choice(("none", "none", "scales", "late field"))

        def __post_init__(self):  # noqa: N807 - it becomes a method
            self.cents *= 100 if habit == "scales" else 1

        is_paid = dataclasses.field(init=False, default=False)
        fields = [("a", field.kind), ("cents", int, 3), ("is_paid", bool, is_paid)]
        cls = dataclasses.make_dataclass(
            self._name(), fields, namespace={"__post_init__": __post_init__}
        )

        def value():
            made = cls(field.value())
            made.is_paid = habit == "late field"
            return made

        return Drawn(cls, value)

    def subclass(self, inner):
        base, field = self.leaf(), inner()
        parent = dataclasses.make_dataclass(self._name(), [("a", base.kind)])
        child = dataclasses.make_dataclass(self._name(), [("b", field.kind)], bases=(parent,))
        return Drawn(parent, lambda: child(base.value(), field.value()))

    def attrs(self, inner):
        field = inner()
        converter = self.dice.choice((None, None, lambda it: it + 1))
        fields = {
            "_a": attrs.field(type=field.kind),
            "n": attrs.field(type=int, default=1, converter=converter),
        }
        cls = attrs.make_class(self._name(), fields, frozen=True, slots=True)
        return Drawn(cls, lambda: cls(field.value()))

    def model(self, inner):
        field = inner(in_model=True)
        alias = self.dice.choice(({}, {"alias": "Cents"}, {"serialization_alias": "Cents"}))
        factor = self.dice.choice((1, 1, 100))
        cls = pydantic.create_model(
            self._name(),
            __config__={"serialize_by_alias": self.dice.random() < 0.3},
            __validators__={"scale": pydantic.field_validator("cents")(lambda it: it * factor)},
            a=(field.kind, ...),
            cents=(int, pydantic.Field(0, **alias)),
            email=(str | None, None),
        )

        def value():
            given = [(alias.get("alias", "cents"), 42), ("email", None)]
            return cls(a=field.value(), **dict(self.dice.sample(given, self.dice.randint(0, 2))))

        return Drawn(cls, value)

    def typed_dict(self, inner):
        first, second = inner(), self.leaf()
        cls = TypedDict(self._name(), {"a": first.kind, "b": NotRequired[second.kind]})  # noqa: UP013 - its name is drawn
        return Drawn(
            cls, lambda: {"a": first.value(), **dict(zip("b", self._some(second), strict=False))}
        )

    def generic(self, inner):
        if self.dice.random() < 0.5:
            member = inner()
            return Drawn(Page[member.kind], lambda: Page(self._some(member)))
        member = inner(in_model=True)
        return Drawn(Box[member.kind], lambda: Box[member.kind](content=member.value()))

    def recursive(self, inner):
        if self.dice.random() < 0.3:
            return Drawn(Thread, lambda: Thread(replies=[Thread(at=self._moment()), Thread()]))
        member = inner()
        return Drawn(
            Section[member.kind], lambda: Section(member.value(), [Section(member.value(), [])])
        )

    def untyped(self, depth=2):
        """Return a value of the classes that `Any` keeps."""
        if not depth or self.dice.random() < 0.4:
            value = self.leaf().value()
            return value.value if isinstance(value, enum.Enum) else value
        members = [self.untyped(depth - 1) for _ in range(self.dice.randint(0, 2))]
        keys = self.dice.choice((TEXTS, (1, 2), (date(2027, 1, 4), date(2027, 1, 5))))
        named = dict(zip(keys, members, strict=False))
        return self.dice.choice(
            [
                *(members, tuple(members), deque(members, self.dice.choice((None, 3)))),
                *(named, frozendict(named), OrderedDict(named), defaultdict(list, named)),
                *({"a", "b", Decimal(1), 2}, frozenset(keys)),
            ]
        )

    def anything(self, _):
        value = self.untyped
        return self.dice.choice(
            [
                Drawn(Any, value),
                Drawn(object, value),
                Drawn(Decimal | Any, value),
                Drawn(list, lambda: [value(), value()]),
                Drawn(dict, lambda: {self.dice.choice(("a", 1)): value()}),
                Drawn(list[dict[str, Any]], lambda: [{"a": value(), "b": value()}]),
                Drawn(Open, lambda: Open(content=value(), more=value())),
            ]
        )

    def frozen(self, inner):
        key, member = self.key(), inner()
        return Drawn(
            frozendict[key.kind, member.kind],
            lambda: frozendict({key.value(): it for it in self._some(member)}),
        )

    def derived(self, inner):
        """A container whose base class has the types of its members."""
        member = inner()
        base, members = self.dice.choice(
            [
                (dict[str, member.kind], lambda: {"a": member.value()}),
                (list[member.kind], lambda: self._some(member)),
                (tuple[int, member.kind], lambda: (1, member.value())),
            ]
        )
        if self.dice.random() < 0.3:
            generic = new_class(self._name(), (dict[str, T],))
            return Drawn(generic[member.kind], lambda: generic(a=member.value()))
        cls = new_class(self._name(), (base,))
        return Drawn(cls, lambda: cls(members()))

    def extra_items(self, inner):
        extra = inner()
        cls = TypedDict(self._name(), {"a": int}, extra_items=extra.kind)  # noqa: UP013 - its name is drawn
        return Drawn(cls, lambda: {"a": 1, "b": extra.value()})

    def variable(self, inner):
        """A generic class without its argument."""
        member, other = inner(), self.leaf()
        variable = self.dice.choice(
            [TypeVar("V", default=member.kind), TypeVar("V", other.kind, member.kind)]
        )
        cls = dataclasses.make_dataclass(
            self._name(), [("a", variable)], bases=(Generic[variable],)
        )
        return Drawn(cls, lambda: cls(member.value()))

    def constrained(self, inner):
        member = inner()
        return self.dice.choice(
            [
                self._one_of(pydantic.PositiveInt, 1, 2**70),
                self._one_of(
                    Annotated[Decimal | None, pydantic.Field(le=2)], None, Decimal("1.50")
                ),
                Drawn(
                    Annotated[list[member.kind], pydantic.Field(max_length=2)],
                    lambda: self._some(member),
                ),
            ]
        )

    def private(self, _):
        return Drawn(Tagged, lambda: Tagged(tags=set(self.dice.sample(TEXTS, 4))))


def portrait(value):
    """Return what is equal for two values only if no program could tell them apart."""
    cls = type(value)
    if isinstance(value, pydantic.BaseModel):
        origin = cls.__pydantic_generic_metadata__["origin"] or cls
        return (
            origin,
            value.model_fields_set,
            portrait([vars(value), value.model_extra, value.__pydantic_private__]),
        )
    if dataclasses.is_dataclass(value):
        return cls, [portrait(getattr(value, it.name)) for it in dataclasses.fields(cls)]
    if attrs.has(cls):
        return cls, portrait(attrs.astuple(value, recurse=False))
    if isinstance(value, dict | frozendict):
        members = {portrait(key): portrait(member) for key, member in value.items()}
        return cls, members, getattr(value, "default_factory", None)
    if isinstance(value, set | frozenset):
        return cls, frozenset(map(portrait, value))
    if isinstance(value, list | tuple | deque):
        return cls, list(map(portrait, value)), getattr(value, "maxlen", None)
    if isinstance(value, datetime | time):
        return cls, value.isoformat(), value.fold, getattr(value.tzinfo, "key", None)
    return cls, repr(value)
