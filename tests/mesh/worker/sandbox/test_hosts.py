"""The proxy's decisions, as pure functions. No test here opens a connection."""

from __future__ import annotations

import random

import pytest

from mesh.core.errors import UsageError
from mesh.worker.sandbox.hosts import Host, parse_rules, refusal
from mesh.worker.sandbox.proxy import Request

RULES = parse_rules(["Shop.example, *.cdn.example", "git.example:8443 localhost:8080", "[::1]:81"])


@pytest.mark.parametrize(
    ("target", "is_allowed"),
    [
        ("shop.example:443", True),
        ("SHOP.example.:80", True),
        ("shop.example:22", False),
        ("a.shop.example:443", False),
        ("myshop.example:443", False),
        ("a.b.cdn.example:443", True),
        ("cdn.example:443", False),
        ("acdn.example:443", False),
        ("git.example:8443", True),
        ("git.example:443", False),
        ("localhost:8080", True),
        ("localhost:8081", False),
        ("[::1]:81", True),
    ],
)
def test_a_rule_covers_its_host_and_ports_only(target, is_allowed):
    assert (refusal(RULES, Host.parse(target)) is None) == is_allowed


@pytest.mark.parametrize(
    "address",
    ["127.0.0.1", "127.9.9.9", "::1", "0.0.0.0", "169.254.1.1", "fe80::1", "::ffff:7f00:1"],
)
def test_a_listed_name_must_not_resolve_to_a_local_address(address):
    target = Host("shop.example", 443)
    assert refusal(RULES, target, ["192.0.2.1"]) is None
    assert address in refusal(RULES, target, ["192.0.2.1", address])


def test_only_this_machine_can_be_listed_by_a_local_address():
    assert refusal(RULES, Host("localhost", 8080), ["::1", "127.0.0.1"]) is None
    assert refusal(parse_rules(["169.254.1.1"]), Host("169.254.1.1", 80), ["169.254.1.1"])


def test_a_refusal_names_the_setting_that_allows_the_host():
    for target in (Host("other.example", 443), Host("::2", 99), Host("mirror.test", 81)):
        reached = Host(target.name, target.port or 443)
        setting = refusal(RULES, reached).rpartition("mesh.allowHost ")[2]
        assert refusal(parse_rules([setting]), reached) is None


@pytest.mark.parametrize(
    "text", ["https://shop.example", "*", "a:0", "a:70000", "@other", "a\0.b", "[1.2]", "K.example"]
)
def test_a_setting_that_is_no_host_is_an_error(text):
    with pytest.raises(UsageError, match=r"mesh\.allowHost"):
        parse_rules([text.replace("K", "\N{KELVIN SIGN}")])


def test_a_plain_request_goes_to_the_host_in_its_url():
    head = b"GET http://shop.example/a?b HTTP/1.1\r\nhost: other\r\nProxy-Connection: x\r\nA: b"
    assert Request.parse(head) == Request(
        Host("shop.example", 80),
        b"GET /a?b HTTP/1.1\r\nHost: shop.example\r\nA: b\r\nConnection: close",
    )


@pytest.mark.parametrize("seed", range(3))
def test_no_damaged_request_passes_for_a_listed_host(seed):
    generator = random.Random(seed)
    heads = (b"CONNECT a.cdn.example:443 HTTP/1.1", b"GET http://a.cdn.example/ HTTP/1.1\r\nA: b")
    for _ in range(2_000):
        head = bytearray(generator.choice(heads))
        for _ in range(generator.randrange(1, 4)):
            at = generator.randrange(len(head))
            head[at : at + generator.randrange(2)] = [generator.choice(b"\0\n @:/#%*[].\\\xffa1")]
        request = Request.parse(bytes(head))
        if request is not None and refusal(RULES, request.target) is None:
            name = request.target.name
            assert name.endswith(".cdn.example") and name.replace(".", "").isalnum(), head
