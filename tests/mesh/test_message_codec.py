"""The codec that a message's class gives. `tests/mesh/engine/test_wire.py` has real messages."""

from enum import IntEnum
from typing import Annotated, Any, Literal

import attrs
import pytest

from capability.errors import FormError
from capability.ids import NodeKey
from crdt.classes import frozen
from mesh.core.message_codec import Codec, Fallback, Size, codec_of

KEY = NodeKey(b"k" * 32)


class Colour(IntEnum):
    RED = 1
    BLUE = 3


@frozen
class Span:
    first: int
    last: int

    def check_form(self) -> None:
        if self.last < self.first:
            raise FormError("the span ends before it begins")


@frozen
class Sample:
    sender: NodeKey
    count: Annotated[int, Size(1, 9)]
    name: Annotated[str, Size(most=4)]
    digest: Annotated[bytes, Size(2, 2)] | Literal[b""]
    spans: Annotated[tuple[Span | None, ...], Size(1, 2)]
    pair: tuple[Colour, bool]
    negated: Annotated[int, Codec(lambda value: -value, lambda value: -value)]


SAMPLE = Sample(KEY, 9, "éé", b"", (Span(1, 2), None), (Colour.BLUE, True), -5)
FIELDS = (KEY, 9, "éé", b"", ((1, 2), None), (3, True), 5)


def test_an_instance_is_the_array_of_its_fields() -> None:
    # Unlike `==`, `repr` tells an enum from its number.
    assert repr(codec_of(Sample).write(SAMPLE)) == repr(FIELDS)
    assert repr(codec_of(Sample).read(FIELDS)) == repr(SAMPLE)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("sender", KEY[1:]),
        ("count", 0),
        ("count", 10),
        ("count", True),
        ("name", "ééa"),
        ("name", b"a"),
        ("digest", b"a"),
        ("digest", None),
        ("spans", ()),
        ("spans", (None, None, None)),
        ("pair", (2, True)),
        ("pair", (3, 1)),
        ("pair", (3,)),
    ],
)
def test_a_refusal_names_the_field(name: str, value: object) -> None:
    values = dict(zip(attrs.fields_dict(Sample), FIELDS, strict=True)) | {name: value}
    with pytest.raises(FormError, match=rf"^malformed Sample\.{name}: "):
        codec_of(Sample).read(tuple(values.values()))


def test_a_nested_class_checks_its_own_rule() -> None:
    with pytest.raises(FormError, match="ends before"):
        codec_of(Sample).read((*FIELDS[:4], ((2, 1),), *FIELDS[5:]))


@pytest.mark.parametrize(
    "hint", [bytes, str, tuple[int, ...], Annotated[tuple[bytes, ...], Size(most=2)]]
)
def test_a_field_without_a_limit_gives_no_codec(hint: Any) -> None:
    kind = attrs.define(type("Unlimited", (), {"__annotations__": {"data": hint}}))
    with pytest.raises(TypeError, match=r"Unlimited\.data needs a Size"):
        codec_of(kind)


def test_a_fallback_limits_the_fields_that_declare_nothing() -> None:
    type Keys = tuple[NodeKey, ...]
    read = codec_of(Keys, Fallback(binary=Size(most=1), sequence=Size(most=2))).read
    assert read((b"", b"a")) == (b"", b"a")
    for value in ((KEY,), (b"",) * 3):
        with pytest.raises(FormError):
            read(value)
