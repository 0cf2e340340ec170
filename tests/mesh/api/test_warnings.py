"""An operation's warnings reach the caller through every interface."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import trio

from mesh import connect, open_node
from mesh.api.socket import client
from tests.mesh.api.http.sites import open_site
from tests.mesh.node.nodes import founded

SUGGESTION = "did you mean labels?"


async def test_http_rest_mcp_and_the_socket_return_warnings(tmp_path: Path) -> None:
    async with open_site(tmp_path) as site:
        quiet = await site.ask("POST", "/v1/op/create", {"title": "task"})
        assert "warnings" not in json.loads(quiet.body)

        response = await site.ask(
            "POST", "/v1/op/update", {"node": "/task", "add": {"tags": "blue"}}
        )
        assert response.data["fields"]["tags"] == ["blue"]
        assert SUGGESTION in json.loads(response.body)["warnings"][0]

        response = await site.ask("POST", "/api/tasks", {"name": "rest", "labéls": "x"})
        assert SUGGESTION in json.loads(response.headers["mesh-warning"])

        params = {"name": "update", "arguments": {"id": "/task", "fields": {"label": "x"}}}
        call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
        result = json.loads((await site.ask("POST", "/mcp", call)).body)["result"]
        assert not result["isError"]
        assert SUGGESTION in result["content"][0]["text"]

        warnings: list[str] = []
        path, arguments = site.node.home.find_socket(), {"title": "cli", "set": {"tags": "x"}}
        assert path is not None
        await trio.to_thread.run_sync(
            lambda: client.call(path, "create", arguments, warn=warnings.append)
        )
        assert SUGGESTION in warnings[0]


async def test_the_sdk_logs_warnings(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    async with open_site(tmp_path) as site, connect(home=site.node.home.path) as mesh:
        await mesh.create("connected", set={"tags": "x"})
    async with connect(f"sqlite:{tmp_path / 'tasks.db'}") as mesh:
        await mesh.create("file", set={"tags": "x"})
    async with open_node(founded(tmp_path / "embedded"), listen=(), mdns=False) as node:
        await node.create("embedded", set={"tags": "x"})
    assert (
        sum(SUGGESTION in record.message for record in caplog.records if record.name == "mesh") == 3
    )
