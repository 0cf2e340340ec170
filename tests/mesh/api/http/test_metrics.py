"""Who may read the metrics address, and what its probes answer."""

import httpx
import pytest

from mesh.api.http.metrics import application
from mesh.features.monitoring import monitor
from mesh.features.monitoring.alerts import Problem
from tests.mesh.features.members import mesh_of
from tests.mesh.features.statuses import PlayedWorker

pytestmark = pytest.mark.integration

TOKEN = "a-token-of-some-length"
BEARER = {"Authorization": f"Bearer {TOKEN}"}


async def get(member, path, token=TOKEN, headers=None, host="node.example"):
    transport = httpx.ASGITransport(application(member.node, token))
    async with httpx.AsyncClient(transport=transport, base_url=f"http://{host}") as client:
        return await client.get(path, headers=headers)


async def test_a_token_replaces_the_check_of_the_host(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        for path in ("/metrics", "/health", "/health/workers"):
            assert (await get(mesh.anna, path, token="")).status_code == 400
            for response in (
                await get(mesh.anna, path, token="", host="localhost"),
                await get(mesh.anna, path, headers=BEARER),
            ):
                assert response.status_code == 200 and response.text


async def test_without_the_token_a_caller_gets_only_a_status_code(tmp_path, monkeypatch):
    async def failing(*_):
        return [Problem("", "the disk is full", "")]

    wrong = ["", "Bearer", f"Basic {TOKEN}", f"Bearer {TOKEN}x", f"Bearer {TOKEN[:-1]}", "Bearer é"]
    async with mesh_of(tmp_path) as mesh:
        for headers in (None, *({"Authorization": it.encode()} for it in wrong)):
            refused = await get(mesh.anna, "/metrics", headers=headers, host="localhost")
            assert refused.status_code == 401 and "mesh_" not in refused.text
            for path in ("/health", "/health/workers"):
                response = await get(mesh.anna, path, headers=headers)
                assert (response.status_code, response.text) == (200, "")
        monkeypatch.setattr(monitor, "_probe", failing)
        response = await get(mesh.anna, "/health")
        assert (response.status_code, response.text) == (503, "")


async def test_the_workers_probe_fails_only_if_a_restart_helps(tmp_path):
    async def status():
        return (await get(mesh.anna, "/health/workers")).status_code

    async with mesh_of(tmp_path) as mesh:
        worker = PlayedWorker(mesh.anna, jobs=2, busy=2, held=1)
        worker.file.write(worker.file.trouble()._replace(pause="the provider is down"))
        assert await status() == 200
        worker.beat(held=2)
        assert await status() == 503
        worker.beat(held=0)
        assert await status() == 200
        worker.freeze()
        response = await get(mesh.anna, "/health/workers", headers=BEARER)
        assert response.status_code == 503 and "is frozen" in response.json()["problems"][0]
        assert 'state="frozen"' in (await get(mesh.anna, "/metrics", headers=BEARER)).text
        await worker.end()
        assert await status() == 200
