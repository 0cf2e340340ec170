"""A field may have its own default, and no other value of the wrong type."""

from dataclasses import dataclass, field
from decimal import Decimal
from typing import Generic, NamedTuple, TypeVar

import attrs
import pydantic
import pytest

import mesh
from mesh.api.sdk.typed.converter import Role
from tests.mesh.api.sdk.typed.trips import arrival, loaded

T = TypeVar("T")


@dataclass
class Verdict:
    amount: int = None
    note: str = None
    is_final: bool = None
    email: str = ""
    rate: Decimal = 0


@dataclass
class Thread:
    title: "str" = None
    replies: "list[Thread]" = field(default_factory=list)
    parent: "Thread" = None


@dataclass
class Page(Generic[T]):
    rows: list[T]
    cursor: str = None


@attrs.define
class Slotted:
    note: str = None


class Row(NamedTuple):
    amount: int
    note: str = None


class Model(pydantic.BaseModel):
    note: str = None
    email: str = ""


class Outer(pydantic.BaseModel):
    models: list[Model]


@pytest.mark.parametrize(
    ("value", "kind"),
    [
        (Verdict(), Verdict),
        ([Verdict(30, "fine", is_final=False)], list[Verdict]),
        (Thread(replies=[Thread("a", parent=Thread())]), Thread),
        (Page([Verdict()]), Page[Verdict]),
        (Slotted(), Slotted | None),
        ([Row(30), Row(1, "a")], list[Row]),
        (Outer(models=[Model(note="a"), Model()]), Outer),
    ],
)
def test_a_field_may_have_its_own_default(value, kind):
    assert [arrival(kind, value, role) for role in Role] == [value] * len(Role)


def test_a_default_that_fits_is_still_converted():
    assert type(loaded(Verdict, '{"rate": 0}', Role.CONVERSION).rate) is Decimal


@pytest.mark.parametrize(
    ("text", "kind"),
    [
        ('{"email": null}', Verdict),
        ('{"amount": 0.5}', Verdict),
        ("[null, null]", Row),
        ('{"email": null}', Model),
        ('{"note": 7}', Model),
    ],
)
def test_another_value_of_the_wrong_type_is_refused(text, kind):
    with pytest.raises(mesh.UsageError, match="does not fit"):
        loaded(kind, text, Role.CONVERSION)
