"""`mesh relay` and its clients, on loopback."""

import logging
import socket
from contextlib import asynccontextmanager, suppress
from unittest.mock import AsyncMock

import pytest
import trio
import trio.lowlevel
from attrs import evolve
from wsproto import events

import mesh
from capability.keys import SeedSigner
from capability.ticket import decode_ticket
from mesh.api import connection_warnings
from mesh.core.relays import RelayUrl
from mesh.core.status_texts import NOT_AT_RELAY
from mesh.node import tunnels
from mesh.node.clock import wall_ms
from mesh.node.invitations import member_addresses
from mesh.node.node import open_node
from mesh.node.setup import prepare_join
from mesh.replica.bootstrap import sender
from mesh.transport import pauses, tcp
from mesh.transport.relay import client, protocol
from mesh.transport.relay.client import RelayClient
from mesh.transport.relay.server import Limits, Relay
from mesh.transport.relay.websocket import MESSAGE_BYTES_MAX
from mesh.transport.routes import TCP_ONLY, Routes
from mesh.transport.tcp import DialError
from tests.crash.homes import converge, found_mesh, ticket_of
from tests.mesh.node.snapshots import bootstrap_home
from tests.waiting import until
from tests.worst.homes import LOOPBACK, write

TOKEN = "t0ken" * 4
ANN, BEN = SeedSigner(b"a" * 32), SeedSigner(b"b" * 32)
ROOM = protocol.room_of(ANN.public)


@pytest.fixture(autouse=True)
def quick_retries(monkeypatch):
    monkeypatch.setattr(client, "RETRY_S_MIN", 0.02)
    monkeypatch.setattr(client, "RETRY_S_MAX", 0.1)


@asynccontextmanager
async def relay_at(port=0, **limits):
    bugs, listeners = [], await tcp.bind([("127.0.0.1", port)])
    relay = Relay(TOKEN, bugs.append, Limits(**limits))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(relay.serve, listeners)
        yield relay, RelayUrl("http", "127.0.0.1", tcp.bound_addresses(listeners)[0][1], "", TOKEN)
        nursery.cancel_scope.cancel()
    assert not bugs


async def wait(url, signer=ANN, token=TOKEN):
    proof = protocol.PROOF_HEADER, protocol.proof_of(signer, token)
    return await RelayClient(url)._open(protocol.WAIT, proof)


@asynccontextmanager
async def joined(url):
    async with await wait(url) as idle, await RelayClient(url).dial(ROOM) as caller:
        assert await idle.receive_some(1) == protocol.CALLED
        yield idle, caller


async def is_closed(stream):
    with trio.fail_after(30), suppress(trio.BrokenResourceError):
        return not await stream.receive_some()
    return True


async def response_to(url, request):
    async with await tcp.dial((url.host, url.port)) as stream:
        await stream.send_all(request)
        return bytes(await stream.receive_some())


@asynccontextmanager
async def up(home, *relays, listen=()):
    routes = await TCP_ONLY.changed(relays=[url.whole for url in relays]) if relays else TCP_ONLY
    async with open_node(home, listen=listen, mdns=False, routes=routes) as node:
        yield node


async def invited(node, path):
    addresses = tuple(member_addresses(node))
    ticket = evolve(decode_ticket(await ticket_of(node)), addresses=addresses)
    prepare_join(path, ticket.encode(), path.name, wall_ms())
    return path


def routes_of(node):
    return [peer["route"] for peer in node.status()["peers"] if peer["state"] == "connected"]


# -- the relay


async def test_slow_receiver_slows_the_sender_and_gets_every_byte():
    async with relay_at() as (_, url), joined(url) as (idle, caller), trio.open_nursery() as tasks:
        block, count, sent = bytes(range(256)) * 4096, 48, []

        async def send():
            for number in range(count):
                await caller.send_all(block)
                sent.append(number)

        tasks.start_soon(send)
        await trio.testing.wait_all_tasks_blocked(0.2)
        assert len(sent) < count
        received = bytearray()
        while len(received) < count * len(block):
            received += await idle.receive_some()
        assert received == block * count


async def test_only_the_token_opens_a_socket_and_only_the_node_fills_its_room():
    async with relay_at() as (relay, url):
        with pytest.raises(DialError, match="refused the token"):
            await wait(url._replace(token="x" * 20))
        with pytest.raises(DialError, match="signature"):
            await wait(url, token="that of another relay")
        async with await wait(url, BEN):
            with pytest.raises(DialError, match=NOT_AT_RELAY):
                await RelayClient(url).dial(ROOM)
        await until(lambda: not relay.sockets, "no sockets", within_s=30)


@pytest.mark.parametrize(
    ("request_", "status"),
    [
        (b"GET /health HTTP/1.1\r\nHost: h\r\n\r\n", 200),
        (b"HEAD /below/health?probe=1 HTTP/1.0\r\n\r\n", 200),
        (b"GET / HTTP/1.1\r\nHost: h\r\n\r\n", 403),
        (b"GET /wait HTTP/1.0\r\nMesh-Relay-Token: %s\r\n\r\n" % TOKEN.encode(), 426),
        (b"\x16\x03\x01\x02\x00\x01", 400),
        (b"GET /" + b"x" * 20_000, 431),
    ],
    ids=["health", "below a path", "no token", "no upgrade", "TLS", "too long"],
)
async def test_plain_requests_are_answered(request_, status):
    async with relay_at() as (_, url):
        assert (await response_to(url, request_)).startswith(b"HTTP/1.1 %d " % status)


@pytest.mark.parametrize("limits", [{"rooms_max": 1}, {"sockets_max": 1}])
async def test_full_relay_refuses_but_stays_healthy(limits):
    async with relay_at(**limits) as (_, url), await wait(url):
        with pytest.raises(DialError, match="is full"):
            await wait(url, BEN)
        assert b" 200 " in await response_to(url, b"GET /health HTTP/1.0\r\n\r\n")


async def test_callers_queue_up_to_a_limit_while_the_node_opens_its_next_socket():
    async with relay_at(callers_max=1) as (relay, url), joined(url), trio.open_nursery() as tasks:

        async def call():
            async with await RelayClient(url).dial(ROOM) as second:
                await second.send_all(b"hello")

        tasks.start_soon(call)
        await until(lambda: relay.rooms[ROOM].callers, "a queue", within_s=30)
        with pytest.raises(DialError, match="too many callers"):
            await RelayClient(url).dial(ROOM)
        async with await wait(url) as idle:
            assert await idle.receive_some(1) == protocol.CALLED
            assert await idle.receive_some() == b"hello"


async def test_silent_strangers_make_room_and_time_out():
    async with relay_at(requests_max=2, request_s_max=1) as (_, url):
        async with await tcp.dial((url.host, url.port)) as silent, await wait(url):
            assert await is_closed(silent)
        async with await tcp.dial((url.host, url.port)) as slow:
            await slow.send_all(b"GET /")
            assert await is_closed(slow)


async def test_silent_sockets_are_closed_and_their_rooms_forgotten(monkeypatch):
    monkeypatch.setattr(protocol, "CALL_S_MAX", 0.1)
    async with relay_at(idle_s_max=0.3) as (relay, url), joined(url) as (idle, caller):
        async with await wait(url, BEN) as alone:
            assert [await is_closed(it) for it in (idle, caller, alone)] == [True] * 3
        await until(lambda: not (relay.sockets or relay.rooms), "an empty relay", within_s=30)


@pytest.mark.parametrize(
    "event", [events.TextMessage("text"), events.BytesMessage(bytes(MESSAGE_BYTES_MAX + 1))]
)
async def test_text_or_an_oversized_message_closes_both_sockets(event):
    async with relay_at() as (_, url), joined(url) as (idle, caller):
        await caller._send(event)
        assert sum([len(data) async for data in idle]) <= MESSAGE_BYTES_MAX
        assert await is_closed(caller)


async def test_new_idle_socket_replaces_the_one_left_on_another_network():
    async with relay_at() as (_, url), await wait(url) as stale, joined(url):
        assert await is_closed(stale)


async def test_idle_socket_is_kept_by_pings_and_given_up_without_an_answer(monkeypatch):
    monkeypatch.setattr(client, "PING_S", 0.25)
    async with relay_at() as (relay, url), await wait(url) as idle:
        with trio.move_on_after(0.8):
            await client._until_called(idle)
        relay.rooms[ROOM].idle.socket._send = AsyncMock()
        with pytest.raises(DialError, match="no answer to a ping"):
            await client._until_called(idle)


async def test_absent_member_is_asked_for_twice_a_minute(autojump_clock):
    table, attempts = pauses.Pauses(), []
    for _ in range(240):
        with pytest.raises(DialError, match="absent"), table.attempt(("room", 0)):
            attempts.append(trio.current_time())
            raise DialError("absent")
        await trio.sleep(1)
    assert attempts[:3] == [0, 1, 2] and attempts[-1] - attempts[-3] == 60


# -- nodes


async def test_nodes_that_accept_nothing_meet_at_the_tickets_relay(tmp_path, monkeypatch):
    monkeypatch.setattr(sender, "BOOTSTRAP_ENTRIES_MIN", 1)
    async with relay_at() as (_, url), up(found_mesh(tmp_path / "a"), url) as a:
        await until(lambda: not a.tunnel_rows()[0]["problem"], "waiting", within_s=30)
        await write(a, "hello")
        home = await invited(a, tmp_path / "b")
        assert await bootstrap_home(home)
        async with up(home) as b:
            await converge(a, b)
            await until(
                lambda: routes_of(a) == routes_of(b) == [str(url)], "the relay", within_s=30
            )
            shown = [node.status() for node in (a, b)], a.hellos(), b.known_peers()
            assert TOKEN not in repr(shown)
            assert all(TOKEN in host for host, _ in member_addresses(b))
    assert not any(TOKEN in (tmp_path / name / "node.log").read_text() for name in "ab")


@pytest.mark.full
async def test_members_move_to_a_new_relay_after_the_old_one_is_gone(tmp_path):
    async with (
        relay_at() as (_, old),
        up(found_mesh(tmp_path / "a"), old) as a,
        up(await invited(a, tmp_path / "b")) as b,
    ):
        await converge(a, b)
    async with relay_at() as (relay, new), up(tmp_path / "a") as a, up(tmp_path / "b") as b:
        for node in (a, b):
            await node.change_network(relays=[new.whole])
        await until(
            lambda: routes_of(a) == routes_of(b) == [str(new)], "the new relay", within_s=30
        )
        await b.change_network(relays=[])
        await until(
            lambda: relay.sockets == 1 and not routes_of(a), "only a's idle socket", within_s=30
        )
        await until(
            lambda: "needs --relay" in b.status()["peers"][0]["last_error"],
            "a refusal",
            within_s=30,
        )


async def test_change_of_relays_does_not_strand_a_dial_in_progress(tmp_path):
    silent = await tcp.bind(LOOPBACK)
    async with relay_at() as (_, url), up(found_mesh(tmp_path / "a")) as node, silent[0]:
        await node.find(tcp.bound_addresses(silent)[0], "ticket")
        async with await silent[0].accept():
            await node.change_network(relays=[url.whole])
        await until(
            lambda: node.status()["dials"][0]["last_error"], "the dial's outcome", within_s=30
        )
        assert node.status()["dials"][0]["last_error"] != "no answer"


async def test_ticket_without_the_relay_finds_its_inviter_there(tmp_path):
    async with relay_at() as (_, url), up(found_mesh(tmp_path / "a"), url) as a:
        prepare_join(tmp_path / "b", await ticket_of(a), "b", wall_ms())
        async with up(tmp_path / "b", url) as b:
            await converge(a, b)


@pytest.mark.full
async def test_direct_connection_replaces_the_relay_once_it_works(tmp_path, monkeypatch):
    dial, open_ports = tcp.dial, set()

    async def firewalled(address):
        if address[1] not in open_ports:
            raise DialError("no answer")
        return await dial(address)

    monkeypatch.setattr(tcp, "dial", firewalled)
    monkeypatch.setattr(tunnels, "DIRECT_RETRY_S", 0.2)
    async with (
        relay_at() as (relay, url),
        up(found_mesh(tmp_path / "a"), url, listen=LOOPBACK) as a,
    ):
        open_ports.add(url.port)
        async with up(await invited(a, tmp_path / "b")) as b:
            await until(
                lambda: routes_of(a) == routes_of(b) == [str(url)], "the relay", within_s=30
            )
            open_ports.add(a.listen_addresses[0][1])
            await until(
                lambda: routes_of(a) == routes_of(b) == ["direct"], "a direct link", within_s=30
            )
            await until(lambda: relay.sockets == 2, "only the idle sockets", within_s=30)


async def test_relay_that_only_a_peer_has_named_is_not_dialled():
    with socket.create_server(("127.0.0.1", 0)) as server:
        port = server.getsockname()[1]
        with pytest.raises(DialError, match="needs --relay"):
            await Routes().connect((f"http://127.0.0.1:{port}/wnrelay{TOKEN}/{ROOM}", port), None)
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()


@pytest.mark.full
async def test_python_agent_joins_with_a_reusable_ticket_and_no_option(tmp_path):
    alone = {"listen": [], "mdns": False}
    async with (
        relay_at() as (_, url),
        mesh.init(home=tmp_path / "a", relay=url.whole, **alone) as a,
    ):
        async with mesh.join(await a.invite(reusable=True), home=tmp_path / "b", **alone) as b:
            assert [peer["route"] for peer in await b.ask("peers")] == [str(url)]
        with pytest.raises(mesh.Unavailable, match="needs --relay"):
            ticket = await a.invite()
            async with mesh.join(ticket, home=tmp_path / "c", relay="none", timeout_s=1, **alone):
                pass


@pytest.mark.full
async def test_program_is_warned_of_a_wrong_token_and_of_a_lost_mesh(tmp_path, monkeypatch, caplog):
    monkeypatch.setattr(connection_warnings, "LOST_S", 0.1)
    monkeypatch.setattr(connection_warnings, "_REVIEW_S", 0.05)
    caplog.set_level(logging.WARNING, "mesh")
    local = {"listen": LOOPBACK, "mdns": False}
    async with relay_at() as (_, url):
        wrong = url._replace(token="x" * 20).whole
        async with mesh.init(home=tmp_path / "a", relay=wrong, **local) as a:
            assert "refused the token" in caplog.text and "x" * 20 not in caplog.text
            async with mesh.join(await a.invite(), home=tmp_path / "b", relay="none", **local):
                pass
    async with mesh.join(home=tmp_path / "b", relay="none", **local):
        await until(lambda: "has reached no member" in caplog.text, "a warning", within_s=30)
    with pytest.raises(mesh.UsageError, match="has no token"):
        mesh.init(relay=str(url))
