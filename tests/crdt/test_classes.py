"""Generated `repr`, equality and hashing match those of attrs."""

from __future__ import annotations

from typing import Any

import attrs
import pytest
from attrs import field

from crdt import classes
from mesh.gossip.messages import HaveItem


def made(define: Any) -> Any:
    @define
    class Thing:
        name: str
        _key: bytes = field(repr=False)
        size: int = field(repr=hex)
        more: Any = None
        late: int = field(init=False)

    return Thing


@pytest.mark.parametrize("name", ["define", "frozen", "statically_frozen"])
def test_repr_matches_attrs(name: str) -> None:
    theirs, ours = made(attrs.define), made(getattr(classes, name))
    assert repr(ours("a", b"secret", 255)) == repr(theirs("a", b"secret", 255))
    assert "secret" not in repr(ours("a", b"secret", 255))


@pytest.mark.parametrize("module", [attrs, classes])
def test_equality_and_hash_match_attrs(module: Any) -> None:
    def kind(define: Any) -> Any:
        @define
        class Thing:
            _size: int
            note: str = field(default="", eq=False)

        return Thing

    value, other, machine = kind(module.frozen), kind(module.frozen), kind(module.define)
    assert value(1) == value(1, "aside") != value(2)
    assert value(1) != other(1) and value(1) != (1,)
    assert len({value(1), value(1, "aside"), value(2)}) == 2
    assert machine(1) == machine(1) != machine(2)
    with pytest.raises(TypeError, match="unhashable"):
        hash(machine(1))


def test_a_statically_frozen_class_is_a_value_whose_writes_only_tests_refuse(monkeypatch) -> None:
    with pytest.raises(attrs.exceptions.FrozenInstanceError):
        HaveItem(0, 1, 1, 1).seq = 2
    monkeypatch.setattr(classes, "checks_every_write", False)

    @classes.statically_frozen
    class Thing:
        size: int

    assert len({Thing(1), Thing(1), attrs.evolve(Thing(1), size=2)}) == 2
    assert Thing.__setattr__ is object.__setattr__


def test_a_recursive_object_has_a_repr() -> None:
    thing = made(classes.define)("a", b"", 1)
    thing.more = [thing]
    assert "[...]" in repr(thing)


def test_class_may_define_its_own_repr() -> None:
    @classes.frozen
    class Own:
        size: int

        def __repr__(self) -> str:
            return f"<{self.size}>"

    assert repr(Own(3)) == "<3>"
