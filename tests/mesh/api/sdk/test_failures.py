"""Where the pacer takes an exception to come from."""

import errno
import socket
from http import HTTPStatus
from types import SimpleNamespace
from urllib.error import URLError

import pytest

import mesh
from mesh.api.sdk.raised.failures import source_of
from mesh.runs.pacer import Source


def error(name="ApiError", base=Exception, cause=None, **attributes):
    made = type(name, (base,), attributes)("a message")
    made.__cause__ = cause
    return made


#: How clients carry a status.
SHAPES = {
    "openai, anthropic, LiteLLM, PydanticAI": lambda status: error(status_code=status, code="text"),
    "google-genai": lambda status: error(code=status, status="RESOURCE_EXHAUSTED"),
    "httpx": lambda status: error(response=SimpleNamespace(status_code=status)),
    "requests": lambda status: error(base=OSError, response=SimpleNamespace(status_code=status)),
    "aiohttp": lambda status: error(status=HTTPStatus(status)),
    "urllib": lambda status: error("URLError", OSError, status=status),
    "botocore": lambda status: error(response={"ResponseMetadata": {"HTTPStatusCode": status}}),
    "a cause": lambda status: error(cause=error(cause=error(status_code=status))),
    "a group": lambda status: ExceptionGroup("", [KeyError(), error(cause=error(code=status))]),
}


@pytest.mark.parametrize("shape", SHAPES)
def test_the_status_is_read_from_any_client(shape):
    sources = [source_of(SHAPES[shape](status)) for status in (429, 408, 503, 400, 404)]
    assert sources == [Source.RATE_LIMIT, *[Source.OUTAGE] * 2, *[Source.UNKNOWN] * 2]


@pytest.mark.parametrize(
    "raised",
    [
        TimeoutError(),
        ConnectionResetError(),
        OSError(errno.ENOSPC, "No space left on device"),
        socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution"),
        URLError("refused"),
        error("APIConnectionError"),
        error("ReadError", base=type("TransportError", (Exception,), {})),
        error(cause=error("ReadTimeout")),
        error(status_code=200, type="overloaded_error"),
    ],
    ids=repr,
)
def test_the_system_a_connection_and_a_timeout_are_outside(raised):
    assert source_of(raised) is Source.OUTAGE


def test_odd_errors_are_of_an_unknown_source():
    circular = ValueError("429")
    circular.__cause__ = error(cause=circular)
    odd = [
        circular,
        error("UnidentifiedImageError", OSError),
        error(status_code="429", code=1062, type=[], response={"ResponseMetadata": None}),
        error(response=property(lambda _: 1 / 0)),
    ]
    assert {source_of(raised) for raised in odd} == {Source.UNKNOWN}


def test_a_failure_that_the_handler_has_chosen_is_ignored():
    chosen = mesh.Fail("too large")
    chosen.__cause__ = error(status_code=429)
    assert source_of(chosen) is None


@pytest.mark.parametrize(
    "shape",
    [
        lambda code: error(code=code, type="tokens"),
        lambda code: ValueError(f"{code}: Not now"),
        lambda code: Exception(f"The stream has ended. code={code}; message=Not now."),
        lambda code: Exception(f"status=failed; error=ResponseError(code='{code}')"),
    ],
    ids=["openai", "LangChain", "an event in the Agents SDK", "a response in the Agents SDK"],
)
def test_an_error_in_openais_stream_is_known_by_its_code(shape):
    codes = ("rate_limit_exceeded", "server_error", "invalid_prompt")
    sources = [source_of(shape(code)) for code in codes]
    assert sources == [Source.RATE_LIMIT, Source.OUTAGE, Source.UNKNOWN]
