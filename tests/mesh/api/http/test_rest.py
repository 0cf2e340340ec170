"""The REST routes and the MCP endpoint over HTTP."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from mesh.api.http import rest
from mesh.api.mcp.protocol import TOOLS
from tests.mesh.api.http.sites import Site, open_site


async def ask(site: Site, method: str, path: str, body: Any = None, status: int = 200) -> Any:
    """Call a REST route, check the status, and return the parsed body."""
    response = await site.ask(method, f"/api{path}", body)
    assert response.status == status, response.body
    return json.loads(response.body)


async def test_task_lifecycle_through_rest_paths(tmp_path: Path) -> None:
    async with open_site(tmp_path, name="builder") as site:
        created = await ask(
            site, "POST", "/tasks", {"name": "Build", "priority": 1, "assigned_to": ["ada"]}, 201
        )
        assert (created["name"], created["title"], created["priority"]) == ("Build", "Build", 1)
        url = f"/tasks/{created['id']}"
        other = await ask(site, "POST", "/tasks", {"name": "Test", "parent_id": created["id"]}, 201)
        assert other["parent_id"] == created["id"]
        await ask(site, "POST", "/tasks", {"description": "nameless"}, 400)

        assert [task["name"] for task in await ask(site, "GET", "/tasks")] == ["Build", "Test"]
        assert [task["name"] for task in await ask(site, "GET", "/tasks?assigned_to=ada")] == [
            "Build"
        ]
        assert len(await ask(site, "GET", "/tasks?limit=1")) == 1
        await ask(site, "GET", "/tasks?limit=x", status=400)

        # A client that sends back the whole object changes only the values that differ.
        changed = await ask(
            site, "PUT", url, {**created, "name": "Build it", "description": "soon"}
        )
        assert (changed["name"], changed["description"]) == ("Build it", "soon")
        assert changed["assigned_to"] == ["ada"]
        done = await ask(site, "PUT", f"/tasks/{other['id']}", {"status": "COMPLETE"})
        assert done["status"] == "completed"
        assert len(await ask(site, "GET", "/tasks?status=COMPLETE")) == 1

        await site.do("claim", node=created["id"], session="builder")
        assert [task["id"] for task in await ask(site, "GET", "/agents/builder/tasks")] == [
            created["id"]
        ]
        assert len(await ask(site, "POST", "/agents/ada/query", {"priority": 1})) == 1
        assert await ask(site, "POST", "/agents/ada/query", {"priority": 3}) == []
        completed = await ask(site, "POST", f"{url}/complete", {"result": {"passed": 3}})
        assert completed["result"]["text"] == '{"passed": 3}'

        progress = await ask(site, "GET", "/analytics/progress")
        assert (progress["total"], progress["completed"], progress["percent"]) == (2, 2, 100.0)
        assert (await ask(site, "DELETE", url))["archived"]
        assert await ask(site, "GET", "/tasks") == []
        await ask(site, "GET", "/tasks/nothing", status=404)


async def test_progress_counts_the_tasks_beyond_one_list(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr(rest, "WORKNODES_MAX", 2)
    async with open_site(tmp_path) as site:
        for number in range(5):
            await ask(site, "POST", "/tasks", {"name": f"task {number}"}, status=201)
        progress = await ask(site, "GET", "/analytics/progress")
        assert (progress["total"], progress["by_status"]) == (5, {"pending": 5})


async def test_same_key_creates_one_task(tmp_path: Path) -> None:
    async with open_site(tmp_path) as site:
        sent = {"Idempotency-Key": "order-17"}
        task = json.loads((await site.ask("POST", "/api/tasks", {"name": "x"}, **sent)).body)
        other = (await site.ask("POST", "/v1/op/create", {"title": "x"}, **sent)).data
        assert task["id"] == other["id"] and other["existed"]


async def test_events_are_published_and_queried_by_time(tmp_path: Path) -> None:
    async with open_site(tmp_path) as site:
        first = await ask(site, "POST", "/tasks", {"name": "first"}, 201)
        event = (await ask(site, "GET", "/events"))[-1]
        assert event["node"] == first["id"]
        sent = {"type": "review.done", "data": {"passed": 12}, "source_id": first["id"]}
        emitted = await ask(site, "POST", "/events", sent, 201)
        assert json.loads(emitted["fields"]["body"]) == {"passed": 12}
        assert emitted["fields"]["related"] == [first["id"]]
        for since in (event["cursor"], event["hlc"]):
            result = await ask(site, "GET", f"/events?since={since}")
            assert "review.done" in [task["title"] for task in result]
            assert first["id"] not in [task["node"] for task in result]


async def test_deals_add_up_by_stage(tmp_path: Path) -> None:
    async with open_site(tmp_path) as site:
        for amount in ("12.50", "7.50"):
            fields = [["amount", amount], ["currency", "EUR"], ["status", "proposal"]]
            await site.do("create", title="x", kind="deal", set=fields)
        result = await ask(site, "GET", "/analytics/pipeline")
        assert result == {"proposal": {"count": 2, "value": {"EUR": "20.0"}}}


@pytest.mark.full
@pytest.mark.parametrize("mode", ["legacy", "auto"])
async def test_official_mcp_client_calls_tools(tmp_path: Path, mode: str) -> None:
    # Imported here because only this test needs them, and they are slow to load.
    import httpx2
    from mcp.client.client import Client
    from mcp.client.streamable_http import streamable_http_client

    async with open_site(tmp_path, name="fixer") as site:
        await site.do("create", title="Draw the logo")
        headers = {"Authorization": f"Bearer {site.token}"}
        async with httpx2.AsyncClient(headers=headers) as http_client:
            transport = streamable_http_client(
                f"http://127.0.0.1:{site.port}/mcp", http_client=http_client
            )
            async with Client(transport, mode=mode) as client:
                assert [tool.name for tool in (await client.list_tools()).tools] == list(TOOLS)
                result = await client.call_tool("ready", {"claim": True})
                assert "Draw the logo" in result.content[0].text
        (working,) = await site.do("agents")
        assert working["session"] == "fixer"


async def test_mismatched_headers_are_refused(tmp_path: Path) -> None:
    async with open_site(tmp_path) as site:
        message = {"jsonrpc": "2.0", "id": 1, "method": "tools/list", "params": {}}
        for status, headers in (
            (200, {"MCP-Protocol-Version": "2026-07-28", "Mcp-Method": "tools/list"}),
            (400, {"MCP-Protocol-Version": "2026-07-28", "Mcp-Method": "tools/call"}),
            (400, {"MCP-Protocol-Version": "1999-01-01"}),
            (401, {"Authorization": ""}),
        ):
            assert (await site.ask("POST", "/mcp", message, **headers)).status == status, headers
        del message["id"]
        assert (await site.ask("POST", "/mcp", message)).status == 202
        assert (await site.ask("GET", "/mcp")).status == 405


@pytest.mark.parametrize(
    ("header", "body", "method", "status", "code"),
    [
        ("2099-01-01", "2099-01-01", "ping", 400, -32022),
        ("1999-01-01", None, "ping", 400, -32022),
        ("2025-11-25", "2026-07-28", "ping", 400, -32020),
        ("2026-07-28", "2099-01-01", "ping", 400, -32020),
        ("2026-07-28", "2026-07-28", "prompts/list", 404, -32601),
        # To these clients 404 would mean that their session has ended.
        ("2025-11-25", None, "prompts/list", 200, -32601),
    ],
)
async def test_mcp_errors_have_the_status_of_their_revision(
    tmp_path: Path, *, header: str, body: str | None, method: str, status: int, code: int
) -> None:
    meta = {"io.modelcontextprotocol/protocolVersion": body}
    message = {"jsonrpc": "2.0", "id": 1, "method": method, "params": {"_meta": meta}}
    async with open_site(tmp_path) as site:
        reply = await site.ask(
            "POST", "/mcp", message, MCP_Protocol_Version=header, Mcp_Method=method
        )
    error = json.loads(reply.body)["error"]
    assert (reply.status, error["code"]) == (status, code)
    if code == -32022:
        assert error["data"] == {"supported": ["2026-07-28"], "requested": header}


async def test_mcp_batches_are_answered_in_the_revision_that_has_them(tmp_path: Path) -> None:
    notification = {"jsonrpc": "2.0", "method": "notifications/initialized"}
    batch = [{"id": 1, "method": "ping"}, notification, {"id": 2, "method": "tools/list"}]
    async with open_site(tmp_path) as site:
        replies = json.loads((await site.ask("POST", "/mcp", batch)).body)
        assert [(reply["id"], "result" in reply) for reply in replies] == [(1, True), (2, True)]
        assert (await site.ask("POST", "/mcp", [notification])).status == 202
        assert (await site.ask("POST", "/mcp", batch * 34)).status == 400
        newer = await site.ask("POST", "/mcp", batch, MCP_Protocol_Version="2025-06-18")
        assert newer.status == 400
