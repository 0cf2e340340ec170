"""`HTTPS_PROXY` and `NO_PROXY` as people write them, and a mock proxy on loopback."""

import base64
import random
from contextlib import asynccontextmanager

import pytest
import trio
import trio.lowlevel

from mesh.core.addresses import text_of
from mesh.transport import routes, tcp
from mesh.transport.no_proxy import proxy_handler
from mesh.transport.proxy import proxy_for
from mesh.transport.tcp import DialError, Obstacle

TARGET = ("relay.example.org", 8443)


@pytest.mark.parametrize(
    ("text", "address", "login"),
    [
        ("proxy:3128", ("proxy", 3128), ""),
        (" HTTP://proxy/ ", ("proxy", 80), ""),
        ("https://[fd00::1]", ("fd00::1", 443), ""),
        ("http://ann:p%40ss@proxy:1", ("proxy", 1), "ann:p@ss"),
        ("http://ann:p@s#s/@proxy:1", ("proxy", 1), "ann:p@s#s/"),
    ],
)
@pytest.mark.parametrize("name", ["HTTPS_PROXY", "https_proxy"])
def test_proxy_url(name, text, address, login):
    proxy = proxy_for(TARGET, {name: text})
    assert (proxy.address, proxy.login) == (address, login)
    assert "ann" not in f"{proxy} {proxy!r}"


@pytest.mark.parametrize(
    ("rules", "host", "is_exempt"),
    [
        ("*", "relay.example.org", True),
        ("a.test, .Example.org", "relay.example.org", True),
        ("*.example.org", "relay.example.org", True),
        ("example.org:8443", "relay.example.org", True),
        ("example.org:443", "relay.example.org", False),
        ("ample.org,,", "relay.example.org", False),
        ("10.0.0.0/8", "10.1.2.3", True),
        ("10.0.0.0/8,fd00::/8", "11.1.2.3", False),
        ("[fd00::1]", "fd00::1", True),
        ("", "127.0.0.1", True),
    ],
)
def test_no_proxy(rules, host, is_exempt, monkeypatch):
    assert (proxy_for((host, 8443), {"HTTPS_PROXY": "p:1", "NO_PROXY": rules}) is None) == is_exempt
    monkeypatch.setenv("https_proxy", "p:1")
    monkeypatch.setenv("no_proxy", rules or "other.test")
    handler = proxy_handler(f"https://{text_of((host, 8443))}/hook")
    assert ("https" not in handler.proxies) == is_exempt


def test_any_setting_gives_a_proxy_or_an_error_without_the_password():
    rng, pieces = random.Random(1), [*"a1:/[]@%#?*., é\0", "http://", "socks5://", "99999", "::1"]
    outcomes = set()
    for _ in range(5_000):
        before, after, rules = ("".join(rng.choices(pieces, k=rng.randrange(4))) for _ in range(3))
        environment = {"HTTPS_PROXY": f"{before}u:secret@{after}", "NO_PROXY": rules}
        try:
            outcome = proxy_for(TARGET, environment)
        except Obstacle as error:
            outcome = error
        outcomes.add(type(outcome).__name__)
        assert "secret" not in str(outcome)
    assert outcomes == {"Proxy", "Obstacle", "NoneType"}


async def no_handshake(_stream):
    pass


@asynccontextmanager
async def mock_proxy(monkeypatch, response):
    """Yield the requests of a proxy that connects to nothing, and is all that can be dialled."""
    requests, listeners, dial = [], await tcp.bind([("127.0.0.1", 0)]), tcp.dial
    address = tcp.bound_addresses(listeners)[0]

    async def answer(stream):
        requests.append(bytes(await stream.receive_some()))
        await stream.send_all(response)

    async def only_the_proxy(target):
        if target != address:
            raise DialError("no answer")
        return await dial(target)

    monkeypatch.setattr(tcp, "dial", only_the_proxy)
    for name in ("https_proxy", "no_proxy", "NO_PROXY"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HTTPS_PROXY", f"http://ann:p%40ss@{tcp.text_of(address)}")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.serve_listeners, answer, listeners)
        yield requests
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("response", "said"),
    [
        (b"HTTP/1.1 407 No\r\n\r\n", "refused the login"),
        (b"HTTP/1.0 403 No\r\n\r\n", "forbids connections to relay.example.org:8443"),
        (b"HTTP/1.1 502 No\r\n\r\n", "cannot reach relay.example.org:8443"),
        (b"SSH-2.0-x\r\n", "did not answer as an HTTP proxy"),
    ],
)
async def test_each_refusal_has_its_own_message(monkeypatch, response, said):
    async with mock_proxy(monkeypatch, response):
        with pytest.raises(DialError, match=said):
            await proxy_for(TARGET).dial(TARGET)


async def test_failed_direct_dial_uses_the_proxy_only_for_named_addresses(monkeypatch):
    private, gossiped = ("192.168.1.2", 7340), ("other.example.org", 7340)
    ours = routes.TCP_ONLY.with_ticket([TARGET, private])
    async with mock_proxy(monkeypatch, b"HTTP/1.0 200 OK\r\n\r\n") as requests:
        for address in (private, gossiped):
            with pytest.raises(DialError, match=r"^no answer$"):
                await ours.connect(address, None)
        stream, _, route = await ours.connect(TARGET, no_handshake)
        await stream.aclose()
    (request,) = requests
    assert route == "proxy" and request.startswith(b"CONNECT relay.example.org:8443 HTTP/1.1\r\n")
    assert b"Basic " + base64.b64encode(b"ann:p@ss") in request
