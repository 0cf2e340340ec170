"""What a kubelet needs from the metrics address: its own family, a secret's token, a steady 503."""

import socket

import httpx
import pytest
import trio

from cli.daemon import settings
from mesh.api.http.metrics import application, serve_metrics
from mesh.core.errors import MeshError
from mesh.node import driver
from mesh.transport import tcp
from tests.crash.homes import disk_full, found_mesh
from tests.waiting import until
from tests.worst.homes import up, write

TOKEN = "a-token-of-some-length"


def test_a_token_loses_the_newline_of_its_file(monkeypatch):
    monkeypatch.setenv("MESH_METRICS_TOKEN", f"{TOKEN}\n")
    assert settings.environment()["metrics_token"] == TOKEN


@pytest.mark.integration
async def test_an_address_without_a_host_serves_both_families(tmp_path):
    async def answers(host):
        async with httpx.AsyncClient(trust_env=False) as client:
            try:
                return (await client.get(f"http://{host}:{port}/health/workers")).is_success
            except httpx.ConnectError:
                return False

    listeners = await tcp.bind([(tcp.EVERYWHERE, 0)])
    port = tcp.bound_addresses(listeners)[0][1]
    for listener in listeners:
        await listener.aclose()
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("needs IPv6")
    async with up(found_mesh(tmp_path / "a")) as node, trio.open_nursery() as nursery:
        nursery.start_soon(serve_metrics, node, settings.parse("metrics", [f":{port}"]), TOKEN)
        await until(lambda: answers("127.0.0.1"))
        assert await answers("[::1]")
        nursery.cancel_scope.cancel()


@pytest.mark.integration
async def test_a_full_disk_fails_the_probe_until_a_commit_succeeds(tmp_path, monkeypatch):
    async def status():
        transport = httpx.ASGITransport(application(node, TOKEN))
        async with httpx.AsyncClient(transport=transport, base_url="http://node") as client:
            return (await client.get("/health")).status_code

    async def is_ready():
        return await status() == 200

    monkeypatch.setattr(driver, "TRIAL_S", 0.05)
    async with up(found_mesh(tmp_path / "a")) as node:
        with disk_full(node):
            with pytest.raises(MeshError):
                await write(node, "x" * 60_000)
            await until(lambda: node.failure is None, "the node takes writes again")
            refusal = node.write_problem
            await until(lambda: node.write_problem is not refusal, "the node has tried the disk")
            assert await status() == 503
        await until(is_ready, "the idle node has found that it can write")
