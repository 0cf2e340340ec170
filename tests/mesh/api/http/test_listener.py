"""The TCP listener: tokens, host names, cross-origin requests and shutdown."""

from __future__ import annotations

import http.client
import json
import socket
from pathlib import Path

import pytest
import trio

from mesh.api.calls import CONCURRENT_STREAMS_MAX
from mesh.api.http import listener as entrance
from tests.mesh.api.http.sites import open_site


async def test_token_authenticates_and_its_session_is_the_caller(tmp_path: Path) -> None:
    async with open_site(tmp_path, name="builder") as site:
        created = (await site.ask("POST", "/v1/op/create", {"title": "x", "session": "boss"})).data
        held = (await site.ask("POST", "/v1/op/claim", {"node": created["id"]})).data
        assert held["claim"]["session"] == "builder"
        response = await site.ask("POST", "/v1/op/status")
        assert "default-src 'self'" in response.headers["content-security-policy"]
        assert response.headers["cache-control"] == "no-store"
        secret = site.token.encode()
        assert secret not in (tmp_path / "home" / "tokens.json").read_bytes()
        assert (tmp_path / "home" / "tokens.json").stat().st_mode & 0o77 == 0


async def test_authentication_failure_gives_the_reason(tmp_path: Path) -> None:
    async with open_site(tmp_path, name="x", may=["read"]) as site:
        address = f"127.0.0.1:{site.port}"
        for status, headers in (
            (200, {}),
            (200, {"Origin": f"http://{address}"}),
            (200, {"Host": f"127.0.0.1:{site.port}"}),
            (401, {"Authorization": ""}),
            (401, {"Authorization": "Bearer mesh_nonsense"}),
            (403, {"Host": "evil.example"}),
            (403, {"Host": "127.0.0.1:1"}),
            (403, {"Origin": "http://evil.example"}),
            (403, {"Origin": "null"}),
        ):
            response = await site.ask("POST", "/v1/op/status", {}, **headers)
            assert response.status == status, headers
            if status != 200:
                error = json.loads(response.body)["error"]
                assert error["code"] == "denied" and error["hint"]
        for name in ("create", "redrive", "down", "token_list", "invite"):
            assert (await site.ask("POST", f"/v1/op/{name}", {"title": "x"})).status == 403
        assert (await site.ask("POST", "/v1/op/ready", {"claim": True})).status == 403
        assert (await site.ask("POST", "/v1/op/ready", {})).status == 200
        await site.do("token_revoke", name="x")
        assert (await site.ask("POST", "/v1/op/status")).status == 401


async def test_ended_token_is_rejected(tmp_path: Path) -> None:
    async with open_site(tmp_path, ttl="1s") as site:
        assert (await site.ask("POST", "/v1/op/status")).status == 200
        await trio.sleep(1.1)
        assert (await site.ask("POST", "/v1/op/status")).status == 401


def read_events(port: int, token: str, path: str, count: int, **headers: str) -> list[list[str]]:
    """Return the first *count* events of a stream, each as a list of lines."""
    connection = http.client.HTTPConnection("127.0.0.1", port, timeout=20)
    connection.request("GET", path, headers={"Authorization": f"Bearer {token}", **headers})
    response = connection.getresponse()
    assert response.status == 200, response.read()
    events: list[list[str]] = [[]]
    while len(events) <= count:
        line = response.readline().decode().rstrip("\n")
        if line:
            events[-1].append(line)
        elif events[-1] and any(line.startswith("data:") for line in events[-1]):
            events.append([])
        else:
            events[-1] = []
    connection.close()
    return events[:-1]


async def test_events_are_streamed_and_resumed(tmp_path: Path) -> None:
    async with open_site(tmp_path) as site:
        project = await site.do("create", title="project", kind="project")
        part = await site.do("create", title="part\r\ndata: x", under=project["id"])
        await site.do("create", title="elsewhere")

        async def read(path: str, count: int, **headers: str) -> list[list[str]]:
            return await trio.to_thread.run_sync(
                lambda: read_events(site.port, site.token, path, count, **headers)
            )

        under = f"/v1/events?after=0&under={project['id']}&type=node.created"
        first, second = await read(under, 2)
        event = json.loads(second[-1].removeprefix("data: "))
        assert event["node"] == part["id"] and event["title"] == part["title"]
        assert second[1] == "event: node.created" and len(second) == 3
        again = await read(under, 1, **{"Last-Event-ID": first[0].removeprefix("id: ")})
        assert again == [second]
        # A cursor that this home never issued resets the stream, since events may have been missed.
        ((_, kind, _),) = await read("/v1/events?after=999999", 1)
        assert kind == "event: reset"
        assert (await site.ask("GET", "/v1/events?under=nonsense")).status == 404
        assert (await site.ask("GET", "/v1/events?after=x")).status == 400


@pytest.mark.full
async def test_hundred_stalled_readers_do_not_affect_others(tmp_path: Path) -> None:
    async with open_site(tmp_path) as site:

        def open_all() -> list[tuple[socket.socket, bytes]]:
            """Open readers that receive the response headers and then stop reading."""
            readers = []
            for _ in range(100):
                reader = socket.create_connection(("127.0.0.1", site.port), timeout=20)
                reader.sendall(
                    f"GET /v1/events HTTP/1.1\r\nHost: 127.0.0.1:{site.port}\r\n"
                    f"Authorization: Bearer {site.token}\r\n\r\n".encode()
                )
                readers.append((reader, reader.recv(1_000)))
            return readers

        readers = await trio.to_thread.run_sync(open_all)
        status_lines = [head.split(b"\r\n")[0] for _, head in readers]
        assert status_lines.count(b"HTTP/1.1 200 ") == CONCURRENT_STREAMS_MAX
        assert status_lines.count(b"HTTP/1.1 503 ") == 100 - CONCURRENT_STREAMS_MAX
        assert all(b"retry-after" in head for _, head in readers if b" 503 " in head)
        for n in range(40):
            await site.do("create", title=f"{n}" * 300)
        assert (await site.ask("POST", "/v1/op/status")).status == 200
        started = trio.current_time()
    # Stalled readers do not delay shutdown either.
    assert trio.current_time() - started < 8
    for reader, _ in readers:
        reader.close()


async def test_connections_over_the_limit_are_closed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(entrance, "CONNECTIONS_MAX", 2)
    async with open_site(tmp_path) as site:

        def count() -> int:
            """Open three connections, and return how many of them stay open."""
            sockets = [
                socket.create_connection(("127.0.0.1", site.port), timeout=20) for _ in range(3)
            ]
            assert sockets[2].recv(1) == b""
            for connection in sockets:
                connection.close()
            return len(sockets) - 1

        assert await trio.to_thread.run_sync(count) == 2


async def test_huge_body_is_refused_and_the_node_continues(tmp_path: Path) -> None:
    async with open_site(tmp_path) as site:

        def flood() -> bytes:
            with socket.create_connection(("127.0.0.1", site.port), timeout=20) as connection:
                size = 100 * 1024 * 1024
                connection.sendall(
                    f"POST /v1/op/create HTTP/1.1\r\nHost: 127.0.0.1:{site.port}\r\n"
                    f"Authorization: Bearer {site.token}\r\nContent-Length: {size}\r\n\r\n".encode()
                )
                sent = 0
                try:
                    while sent < size:
                        sent += connection.send(b"x" * 65_536)
                except OSError:
                    pass
                try:
                    return connection.recv(100)
                except OSError:
                    return b""

        response = await trio.to_thread.run_sync(flood)
        assert response.startswith(b"HTTP/1.1 400") or not response
        assert (await site.ask("POST", "/v1/op/status")).status == 200


async def test_connections_that_their_clients_have_closed_lock_no_client_out(tmp_path, monkeypatch):
    monkeypatch.setattr(entrance, "CONNECTIONS_MAX", 64)
    monkeypatch.setattr("hypercorn.config.Config.keep_alive_timeout", 3_600)
    async with open_site(tmp_path) as site:
        responses = [await site.ask("POST", "/v1/op/list") for _ in range(200)]
    assert {response.status for response in responses} == {200}
    assert "connection" not in responses[0].headers
