"""A handler may log a stored error's request and response, and the log holds none of their data."""

import json
import urllib.error
from email.message import Message

import httpx
import pytest
import requests

from mesh.api.sdk.raised.step_errors import described, rebuilt

URL = "https://ana:hunter2@shop.example:8443/orders/hunter2?key=hunter2"


def of_requests():
    response = requests.Response()
    response.status_code = 503
    response._content = b"hunter2"
    response.request = requests.Request("POST", URL, data="hunter2").prepare()
    response.url = URL
    return requests.HTTPError("busy", response=response)


def of_httpx():
    request = httpx.Request("POST", URL, content="hunter2")
    response = httpx.Response(503, request=request, text="hunter2")
    return httpx.HTTPStatusError("busy", request=request, response=response)


@pytest.mark.parametrize("error", [of_requests, of_httpx])
def test_the_text_and_url_are_placeholders(error):
    text = json.dumps(described(error(), str))
    assert "hunter2" not in text
    copy = rebuilt(json.loads(text))
    response = copy.response
    assert (response.text, response.content) == ("(not stored)", b"(not stored)")
    assert response.reason == response.reason_phrase == "Service Unavailable"
    assert response.url == copy.request.url == "https://shop.example/(not stored)"
    assert (response.request.method, response.url.host) == ("POST", "shop.example")
    with pytest.raises(AttributeError, match="catch the error inside the step"):
        response.json()


def test_an_error_without_a_response_keeps_its_request():
    error = httpx.ConnectError("refused", request=httpx.Request("GET", "http://[::1]:1/a"))
    assert rebuilt(described(error, str)).request.url.host == "::1"


def test_an_error_that_was_stored_without_its_request_has_placeholders():
    description = described(of_httpx(), str)
    del description["request"]
    copy = rebuilt(description)
    assert copy.response.text == copy.response.url == copy.request.method == "(not stored)"


def test_urllibs_error_can_be_read():
    with urllib.error.HTTPError("http://mock", 503, "Busy", Message(), None) as error:
        assert rebuilt(described(error, str)).read() == b"(not stored)"
