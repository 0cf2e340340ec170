"""A stored object comes back equal, and with the same text for the model."""

import enum
import json
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Generic, TypeVar

import pydantic
import pytest
from hypothesis import given
from hypothesis import strategies as st

import mesh
from mesh.integrations.objects import restored, stored
from tests.cli.machine import ROOT

T = TypeVar("T")


class Mood(enum.StrEnum):
    GOOD = "good"


@dataclass(frozen=True, slots=True)
class Box:
    content: Any


class Order(pydantic.BaseModel, extra="allow"):
    item: Any = pydantic.Field(alias="Item")


class Page(pydantic.BaseModel, Generic[T]):
    first: T


def through(value):
    return restored(json.loads(json.dumps(stored(value), allow_nan=False)))


SCALARS = st.one_of(
    st.sampled_from([None, True, "$class", Mood.GOOD, Path("a/b")]),
    st.integers(),
    st.floats(allow_nan=False),
    st.decimals(allow_nan=False),
    st.text(),
    st.binary(),
    st.dates(),
    st.datetimes(),
    st.uuids(),
)


def containers(members):
    return st.one_of(
        st.lists(members),
        st.tuples(members, members),
        st.sets(SCALARS, max_size=1),
        st.dictionaries(SCALARS, members),
        st.builds(Box, members),
        st.builds(Order, Item=members, note=members),
    )


@given(st.recursive(SCALARS, containers, max_leaves=8))
def test_a_value_comes_back_as_it_was(value):
    assert (through(value), repr(through(value))) == (value, repr(value))


def test_a_local_or_generic_class_is_found_and_converts_nothing_twice():
    @dataclass
    class Price:
        cents: int

        def __post_init__(self):
            self.cents *= 100

    values = [Price(3), Page[int](first=1), pydantic.RootModel[list[int]]([1])]
    assert through(values) == values


def test_another_object_is_refused():
    with pytest.raises(mesh.Fail, match="range, which cannot be stored"):
        stored({"pages": range(3)})


@pytest.mark.parametrize("name", ["this:Zen", "builtins:print", "builtins:bytearray"])
def test_reading_imports_and_calls_nothing_else(name):
    with pytest.raises(mesh.Fail, match=name):
        restored({"$class": name, "value": 1})
    assert "this" not in sys.modules


@pytest.mark.new_interpreter
def test_the_sdk_loads_no_framework():
    code = "import sys, mesh; mesh.connect, mesh.current_task(); print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], cwd=ROOT, text=True).split()
    assert not {"agents", "langchain", "pydantic_ai", "mesh.integrations"}.intersection(loaded)
