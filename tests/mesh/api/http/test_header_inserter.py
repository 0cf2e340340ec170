"""Each request gets the header once, however its bytes arrive, and nothing else changes."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.api.http.header_inserter import HeaderInserter

HEADER = b"Added: 7"
LOOKALIKE = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
bodies = st.lists(st.sampled_from([LOOKALIKE, b"\r\n", b"0\r\n\r\n"]) | st.binary()).map(b"".join)


@st.composite
def requests(draw):
    body = draw(bodies)
    chunk = b"%x\r\n%s\r\n" % (len(body), body) if body else b""
    framings = [
        b"\r\n",
        b"Content-Length: %d\r\n\r\n%s" % (len(body), body),
        b"Transfer-Encoding: chunked\r\n\r\n%s0\r\n\r\n" % chunk,
        b"Connection: Upgrade\r\nUpgrade: h2c\r\n\r\n",
    ]
    line = draw(st.sampled_from([b"POST /a HTTP/1.1\r\n", b"GET /?b HTTP/1.0\n"]))
    return line, b"Host: mesh\r\n" + draw(st.sampled_from(framings))


def converted(data, cuts=()):
    inserter = HeaderInserter(HEADER)
    places = [0, *sorted(cut % (len(data) + 1) for cut in cuts), len(data)]
    return b"".join(inserter.convert(data[start:end]) for start, end in pairwise(places))


@given(st.lists(requests(), max_size=4), st.lists(st.integers(0, 2_000)))
def test_each_request_gets_the_header_first(sent, cuts):
    data = b"".join(line + rest for line, rest in sent)
    assert converted(data, cuts) == b"".join(line + HEADER + b"\r\n" + rest for line, rest in sent)


@given(st.binary(), st.lists(st.integers(0, 2_000)))
def test_what_follows_a_malformed_request_is_unchanged(noise, cuts):
    data = b"GET /\0 \r\n\r\n" + noise + LOOKALIKE
    assert converted(data, cuts) == data


@pytest.mark.parametrize("data", [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", b"GET /" + b"a" * 20_000])
def test_http_2_and_an_endless_head_are_left_to_the_server(data):
    assert converted(data) == data
