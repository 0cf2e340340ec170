"""A stored error must lead a handler the same way as the original, whatever its class."""

import json
import subprocess
import sys
import urllib.error
from decimal import Decimal
from email.message import Message
from enum import Enum
from http import HTTPStatus
from random import Random

import attrs
import pytest

import mesh
from mesh.api.sdk.raised import failures
from mesh.api.sdk.raised.step_errors import described, is_rebuilt, rebuilt
from mesh.core.json_values import VALUE_BYTES_MAX, checked_input


def again(error, mask=str):
    text = json.dumps(described(error, mask), ensure_ascii=False)
    assert len(text.encode()) < VALUE_BYTES_MAX
    return rebuilt(json.loads(checked_input(text)))


class Formatting(Exception):
    def __init__(self, order, *, amount):
        super().__init__(f"order {order} lacks ${amount}")
        self.amount = amount


class Reading(Exception):
    def __init__(self):
        self.client = object()

    def __str__(self):
        return f"a {type(self.client).__name__} has failed"


class Picky(Exception):
    def __new__(cls, code):
        return super().__new__(cls, code)


@attrs.define
class Slotted(Exception):
    code: int


class Reason(Enum):
    GONE = "gone"


def raised(function):
    try:
        function()
    except Exception as error:  # noqa: BLE001
        return error
    raise AssertionError


ERRORS = [
    Formatting(17, amount=30),
    Reading(),
    Picky(7),
    Slotted(7),
    KeyError("order"),
    FileNotFoundError(2, "No such file", "a.txt"),
    raised(lambda: json.loads("{")),
    raised(b"\xff".decode),
    subprocess.CalledProcessError(3, ["git", "push"]),
    mesh.Fail("no", retry=True),
    mesh.TaskFailed.of("abcdefgh", "failed", "a bad input"),
]


@pytest.mark.parametrize("error", ERRORS, ids=lambda it: type(it).__name__)
def test_class_message_and_simple_attributes_are_kept(error):
    copy = again(error)
    assert isinstance(copy, type(error))
    assert (type(copy).__name__, str(copy)) == (type(error).__name__, str(error))
    for name in ("amount", "code", "errno", "filename", "returncode", "retry", "stage", "pos"):
        assert getattr(copy, name, None) == getattr(error, name, None)
    assert (is_rebuilt(copy), is_rebuilt(error)) == (True, False)


@pytest.mark.parametrize(
    "value", [Reason.GONE, HTTPStatus.GONE, (4, 2), Decimal("1.10"), b"\xff", {7: [("a", None)]}]
)
def test_an_attribute_keeps_its_type(value):
    copy = again(Slotted(value)).code
    assert (type(copy), copy) == (type(value), value)


@pytest.mark.full
def test_the_real_clients_errors_keep_their_status_and_headers():
    import anthropic
    import httpx
    import openai
    import pydantic

    headers = {"Retry-After": "7", "Set-Cookie": "session=1"}
    response = httpx.Response(429, headers=headers, request=httpx.Request("POST", "http://mock"))
    for error in (
        openai.RateLimitError("slow down", response=response, body={"code": "rate_limit"}),
        anthropic.RateLimitError("slow down", response=response, body=None),
        raised(response.raise_for_status),
    ):
        copy = again(error)
        assert (type(copy), str(copy)) == (type(error), str(error))
        assert (copy.response.status_code, copy.response.headers["RETRY-AFTER"]) == (429, "7")
        assert "set-cookie" not in copy.response.headers
    invalid = raised(lambda: pydantic.TypeAdapter(int).validate_python("x"))
    assert isinstance(again(invalid), pydantic.ValidationError)
    assert str(again(invalid)) == str(invalid)


def test_urllibs_error_keeps_its_status_and_headers():
    headers = Message()
    headers["Retry-After"] = "7"
    with urllib.error.HTTPError("http://mock", 503, "Busy", headers, None) as error:
        copy = again(error)
    assert (copy.code, copy.headers["retry-after"], str(copy)) == (503, "7", str(error))


def test_causes_and_members_are_kept():
    outer = RuntimeError("the tool has failed")
    outer.__cause__ = ExceptionGroup("two", [TimeoutError("slow"), Formatting(1, amount=2)])
    group = again(outer).__cause__
    assert [type(it) for it in group.exceptions] == [TimeoutError, Formatting]
    assert group.subgroup(TimeoutError) is not None


def test_a_class_of_a_function_is_found():
    class Local(LookupError):
        pass

    assert type(again(Local("gone"))) is Local


def test_an_unloaded_class_gives_way_to_its_base_and_is_not_imported():
    description = described(LookupError("gone"), str)
    description["classes"][:0] = ["this:Zen", "os:system", "builtins:SystemExit"]
    assert (type(rebuilt(description)), "this" in sys.modules) == (LookupError, False)


def test_secrets_are_masked_everywhere():
    error = Formatting("hunter2", amount={"key": ["hunter2"]})
    error.__cause__ = ValueError("hunter2")
    assert "hunter2" not in str(described(error, lambda it: it.replace("hunter2", "(hidden)")))


def test_the_pacer_ignores_a_rebuilt_error():
    assert failures.source_of(ConnectionError()) is not None
    assert failures.source_of(ExceptionGroup("", [again(ConnectionError())])) is None


@pytest.mark.parametrize("seed", range(30))
def test_any_error_is_stored_within_the_limit(seed):
    random = Random(seed)

    def value():
        cycle = []
        cycle.append(cycle)
        return random.choice(["😀" * 30_000, "\ud800", float("nan"), {1: 2}, cycle, b"x", 7, None])

    def error(depth):
        if depth and random.random() < 0.5:
            made = ExceptionGroup("many", [error(depth - 1) for _ in range(random.randint(1, 6))])
        else:
            made = random.choice([ValueError, OSError, KeyError])(value())
        vars(made).update({f"a{number}": value() for number in range(random.randrange(5))})
        made.__cause__ = random.choice([None, made, error(depth - 1) if depth else None])
        return made

    original = error(2)
    assert isinstance(again(original), type(original))
