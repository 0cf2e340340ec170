"""The rules for requests to a forge."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from mesh.core.errors import UsageError
from mesh.worker.clock import Clock
from mesh.worker.forge import http
from mesh.worker.forge.discovery import Location, connect, find_tokens
from mesh.worker.forge.protocol import ForgeDown, ForgeRefused, RateLimited, TokenRefused
from tests.mesh.worker.forge.front import Response, serving

OK = Response.of(200, [1])


class Script(Clock):
    """A server that gives prepared answers, and a client with a clock of its own."""

    def __init__(self):
        self.answers, self.now_s = [], 0.0

    def now(self):
        return self.now_s

    def sleep(self, seconds):
        self.now_s += seconds

    def get(self):
        return self.client.get("/x", list)


@pytest.fixture
def script():
    script = Script()
    with serving(lambda _: script.answers.pop(0) if script.answers else OK) as script.front:
        headers = {"Authorization": "token s3cret"}
        script.client = http.Http(script.front.url, headers, 1, script)
        yield script


def requests(script):
    return [request for request, _ in script.front.served]


def test_an_unchanged_answer_comes_from_the_cache(script):
    script.answers = [Response.of(200, [7], ETag="a"), Response(304)]
    assert script.get() == script.get() == [7]
    assert [request.headers["If-None-Match"] for request in requests(script)] == [None, "a"]


def test_a_page_after_a_full_last_one_is_found(script):
    full, link = list(range(100)), '<http://elsewhere.invalid/x?page=2>; rel="next"'
    script.answers = [Response.of(200, full, ETag="a"), Response.of(200, full, Link=link), OK]
    assert len(script.client.pages("/x", int)) == 100
    assert len(script.client.pages("/x", int)) == 101
    assert [(it.target, it.headers["If-None-Match"]) for it in requests(script)[1:]] == [
        ("/x", None),
        ("/x?page=2", None),
    ]


def test_a_redirect_keeps_the_method_and_body(script):
    script.answers = [Response(301, b"", {"Location": "/moved"})]
    script.client.send("PATCH", "/x", {"a": 1})
    last = requests(script)[-1]
    assert (last.method, last.target, last.body) == ("PATCH", "/moved", b'{"a": 1}')


def test_the_token_does_not_follow_a_redirect_to_another_origin(script):
    with serving(lambda _: Response(200, b"x" * 1_000_000 + b"end")) as other:
        script.answers = [Response(302, b"", {"Location": other.url})] * 2
        with pytest.raises(ForgeRefused):
            script.get()
        log = script.client.tail("/log")
    assert (len(log), log[-3:]) == (http.TAIL_BYTES, "end")
    assert [request.headers["Authorization"] for request, _ in other.served] == [None]


@pytest.mark.parametrize(
    ("status", "headers", "message", "pause_s"),
    [
        (429, {"Retry-After": "7", "X-RateLimit-Remaining": "0"}, "", 7),
        (403, {"X-RateLimit-Remaining": "0", "X-RateLimit-Reset": "159"}, "", 100),
        (403, {"X-RateLimit-Remaining": "9"}, "You have exceeded a secondary rate limit", 60),
        (429, {"Retry-After": "soon"}, "", 60),
        (429, {"Retry-After": "Thu, 01 Jan 1970 00:01:29 GMT"}, "", 30),
    ],
)
def test_nothing_is_sent_until_a_rate_limit_ends(script, status, headers, message, pause_s):
    headers["Date"] = "Thu, 01 Jan 1970 00:01:00 GMT"
    script.answers = [Response.of(status, {"message": message}, **headers)]
    for script.now_s in (0, pause_s - 1):
        with pytest.raises(RateLimited):
            script.get()
    script.now_s = pause_s
    assert script.get() == [1]
    assert len(requests(script)) == 2


def test_repeated_rate_limits_back_off(script):
    script.answers = [Response(429)] * 2
    for script.now_s in (0, 60, 179):
        with pytest.raises(RateLimited):
            script.get()
    assert len(requests(script)) == 2


def test_writes_are_a_second_apart_and_limited_per_hour(script, monkeypatch):
    monkeypatch.setattr(http, "WRITES_PER_HOUR_MAX", 3)
    for _ in range(3):
        script.client.send("POST", "/x")
    assert script.now_s == 2
    with pytest.raises(RateLimited):
        script.client.send("POST", "/x")
    assert script.get() == [1]


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (Response.of(401, {"message": "no token s3cret"}), TokenRefused),
        (Response.of(403, {"message": "forbidden", "errors": [None, 3]}), ForgeRefused),
        (Response(503, b"<html>"), ForgeDown),
        (Response(200, b"[1]", {"Content-Length": "9"}), ForgeDown),
        (Response(302, b"", {"Location": "/x"}), ForgeDown),
    ],
)
def test_errors_are_told_apart_and_hide_the_token(script, response, error):
    script.answers = [response] * 9
    with pytest.raises(error) as raised:
        script.get()
    assert "s3cret" not in f"{raised.value.message} {script.client!r}"


@pytest.mark.parametrize(
    ("url", "site"),
    [
        ("git@github.com:acme/app.git", "https://github.com"),
        ("ssh://git@ssh.github.com:443/acme/app", "https://github.com"),
        ("https://me:secret@GitHub.com/acme/app.git/", "https://github.com"),
        ("ssh://git@code.example:2222/acme/app.git", "https://code.example"),
        ("http://code.example:3000/git/acme/app", "http://code.example:3000/git"),
        ("http://[::1]:3000/acme/app", "http://[::1]:3000"),
    ],
)
def test_the_forge_follows_from_the_remote(url, site):
    assert Location.parse(url) == Location(site, "acme/app")


@given(st.sampled_from(["", "https://u:secret@h/", "git@h:", "file:///", "/srv/"]), st.text())
def test_any_other_address_is_refused_without_its_password(start, rest):
    try:
        location = Location.parse(start + rest)
    except UsageError as error:
        assert "u:secret" not in error.message  # noqa: PT017
    else:
        assert location.slug.count("/") == 1 and "secret@" not in location.site


def test_a_token_comes_from_the_environment_or_from_gh(tmp_path, monkeypatch):
    (tmp_path / "gh").write_text('#!/bin/sh\necho "for-$4"\n')
    (tmp_path / "gh").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    github = Location.parse("git@github.com:acme/app")
    assert find_tokens(github, {"GH_TOKEN": " abc\r\n"}) == {"GH_TOKEN": "abc"}
    assert find_tokens(github, {"GITEA_TOKEN": "abc"}) == {"GH_TOKEN": "for-github.com"}
    with pytest.raises(UsageError):
        find_tokens(github, {"GH_TOKEN": "a\nb"})


def test_a_server_that_is_no_forge_gets_no_token():
    with serving(lambda _: Response(404)) as front, pytest.raises(ForgeRefused):
        connect(Location.parse(f"{front.url}/acme/app"), {"GH_TOKEN": "a", "GITEA_TOKEN": "b"})
    assert not any(request.headers["Authorization"] for request, _ in front.served)
