"""Each renderer declares the type that its operation's handler returns."""

from __future__ import annotations

import ast
import inspect
from functools import cache
from types import ModuleType, UnionType
from typing import Union, get_args, get_origin, get_type_hints

import pytest

from cli.output import automation, full_views, renderer_of
from mesh.api.http.result_schemas import result_type
from mesh.features.events.documents import EventView
from mesh.operations.spec import Operation
from mesh.operations.specs import OPERATIONS
from mesh.worknode.items.view import WorknodeSummary, WorknodeView

#: `watch` renders each item of its stream, and not the result.
STREAMED = {"watch": EventView}
SHORT_FORMS = {
    full: getattr(full_views, name.removeprefix("Full"), WorknodeSummary)
    for name, full in vars(full_views).items()
    if name.startswith("Full")
} | {WorknodeView: WorknodeSummary}


def has_renderer(operation: Operation) -> bool:
    try:
        renderer_of(operation)
    except AttributeError, ModuleNotFoundError:
        return False
    return True


@cache
def names_for_annotations(module: ModuleType) -> dict:
    """Return the names of *module*, with those that it imports under `TYPE_CHECKING`."""
    names = dict(vars(module))
    for statement in ast.parse(inspect.getsource(module)).body:
        if isinstance(statement, ast.If) and ast.unparse(statement.test) == "TYPE_CHECKING":
            exec("\n".join(map(ast.unparse, statement.body)), names)
    return names


def forms(annotation: object) -> set:
    """Return the alternatives of *annotation*, with each full view replaced by its short form."""
    origin = get_origin(annotation)
    arguments = get_args(annotation)
    if origin in {Union, UnionType}:
        return {form for member in arguments for form in forms(member)}
    if origin is list:
        return {list[form] for form in forms(arguments[0])}
    return {SHORT_FORMS.get(annotation, annotation)}


def accepted_by(renderer) -> set:
    hints = get_type_hints(renderer, names_for_annotations(inspect.getmodule(renderer)))
    return forms(next(iter(hints.values())))


@pytest.mark.parametrize("name", [name for name, it in OPERATIONS.items() if has_renderer(it)])
def test_renderer_takes_its_handlers_result(name: str) -> None:
    operation = OPERATIONS[name]
    returned = STREAMED.get(name) or result_type(operation)
    assert forms(returned) <= accepted_by(renderer_of(operation))


def test_full_view_has_the_keys_of_its_short_form_and_of_an_item() -> None:
    for full, short in SHORT_FORMS.items():
        assert full.__annotations__.keys() == {
            *short.__annotations__,
            *WorknodeView.__annotations__,
        }


def test_alert_without_a_time_shows_a_dash() -> None:
    alert = {"id": "0123456789", "title": "Nightly", "since": None, "called": []}
    assert automation.escalation_show({"path": [], "open": [alert]}).endswith("since -: nobody yet")
