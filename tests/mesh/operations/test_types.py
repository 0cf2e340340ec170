"""Every handler declares the arguments of its spec and a result type that mypy can check."""

from collections.abc import Mapping
from typing import Any, TypeAliasType, get_args, get_origin, get_type_hints

import pytest

from crdt.codec import Value
from mesh.operations import args
from mesh.operations.dispatch import handler_of
from mesh.operations.specs import OPERATIONS
from tools import argument_types


def is_checkable(annotation):
    # A field's value has no narrower type.
    if isinstance(annotation, TypeAliasType) and annotation is not Value:
        return is_checkable(annotation.__value__)
    if annotation in (Any, object, dict, list):
        return False
    if get_origin(annotation) in (dict, Mapping):
        return is_checkable(get_args(annotation)[1])
    return all(map(is_checkable, get_args(annotation)))


def test_generated_argument_types_are_current():
    assert argument_types.MODULE.read_text() == argument_types.source(), "run: make generate"


@pytest.mark.parametrize("name", OPERATIONS)
def test_handler_is_typed_by_its_spec(name):
    operation = OPERATIONS[name]
    _context, arguments, result = get_type_hints(handler_of(operation)).values()
    expected = getattr(args, argument_types.type_name(operation))
    assert expected in (arguments, *get_args(arguments))
    assert is_checkable(result)


@pytest.mark.parametrize("annotation", [Any, dict[str, Any], list[dict[str, Any]] | None])
def test_untyped_results_are_detected(annotation):
    assert not is_checkable(annotation)
