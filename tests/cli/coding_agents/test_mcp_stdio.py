"""`mesh mcp` relays an agent's messages to the node and keeps running while the node is down."""

from __future__ import annotations

import json
import os
import sys
from typing import Any

import pytest
import trio

from mesh.api.mcp.protocol import TOOLS
from tests.cli.coding_agents.mcp_requests import lines
from tests.cli.machine import ROOT, Machine


def test_server_keeps_running_without_a_node(founded: Machine) -> None:
    run = founded.run(
        "mcp",
        stdin=lines(
            {"id": 1, "method": "initialize", "params": {}},
            {"method": "notifications/initialized"},
            {"id": 2, "method": "tools/call", "params": {"name": "prime"}},
        )
        + "nonsense\n"
        + '[{"id": 3, "method": "ping"}, {"method": "notifications/initialized"}]\n',
    )
    assert (run.returncode, run.stderr) == (0, "")
    first, second, third, batch = map(json.loads, run.stdout.splitlines())
    assert first["result"]["serverInfo"]
    assert second["result"]["isError"]
    assert "`mesh up`" in second["result"]["content"][0]["text"]
    assert third["error"]["code"] == -32600
    assert batch == [{"jsonrpc": "2.0", "id": 3, "result": {}}]


@pytest.mark.new_interpreter
@pytest.mark.full
@pytest.mark.parametrize("mode", ["legacy", "auto"])
def test_the_official_client_calls_every_tool(running: Machine, mode: str) -> None:
    client = pytest.importorskip("mcp.client.client")
    stdio = pytest.importorskip("mcp.client.stdio")
    running.ok("create", "Draw the logo")
    server = stdio.StdioServerParameters(
        command=sys.executable,
        args=["-m", "cli", "--home", str(running.home), "mcp"],
        env={**os.environ, "PYTHONPATH": str(ROOT)},
    )

    async def work() -> None:
        async with client.Client(stdio.stdio_client(server), mode=mode) as session:
            listed = (await session.list_tools()).tools
            assert [tool.name for tool in listed] == list(TOOLS)

            async def call(tool: str, **arguments: Any) -> str:
                found = await session.call_tool(tool, arguments)
                assert not found.is_error, found
                return str(found.content[0].text)

            task = (await call("ready", claim=True)).split()[0]
            await call("update", id=task, progress=10)
            # Three calls find, claim, report on and finish a task.
            assert "[completed]" in await call("finish", id=task, outcome="done")
            assert "Draw the logo" in await call("prime")
            await call("create", title="next")
            await call("show", id=task)
            await call("remember", text="x")
            await call("search", text="x")

    trio.run(work)
