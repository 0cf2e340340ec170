"""SDK methods match the operation registry: names, arguments and optionality."""

from __future__ import annotations

import inspect

import pytest

from mesh.api.sdk.verbs import Verbs
from mesh.operations.specs import OPERATIONS
from tools import blocking_sdk

METHODS = {
    # The name `ask` is taken by the method that calls any operation.
    "ask" if name == "ask_question" else name: method
    for name, method in vars(Verbs).items()
    if inspect.iscoroutinefunction(method) and name != "ask"
}
SENT_IN_SET = {"create": {"timeout", "retries"}, "schedule": {"timeout", "retries", "priority"}}


def test_methods_are_named_after_their_operations() -> None:
    assert len(METHODS) > 10
    assert set(METHODS) <= set(OPERATIONS)


@pytest.mark.parametrize("name", METHODS)
def test_method_arguments_match_the_operation(name: str) -> None:
    arguments = {argument.name: argument for argument in OPERATIONS[name].arguments}
    parameters = dict(list(inspect.signature(METHODS[name]).parameters.items())[1:])
    assert set(parameters) - SENT_IN_SET.get(name, set()) <= set(arguments)
    required = {
        key for key, parameter in parameters.items() if parameter.default is inspect.Parameter.empty
    }
    assert required == {key for key, argument in arguments.items() if argument.required}


def test_synchronous_client_is_up_to_date() -> None:
    assert blocking_sdk.BLOCKING_MODULE.read_text() == blocking_sdk.blocking_source(), (
        "write it: python -m tools.blocking_sdk"
    )
