"""The MCP server: both protocol generations, and responses that a model can act on."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from mesh.api.mcp.protocol import HANDSHAKES, MODERN, TOOLS, read
from mesh.features.coding_agents.briefing import tokens
from tests.mesh.features.single_node import SingleNode, single_node

#: The token budget for all tool definitions together.
TOOLS_TOKENS_MAX = 4_000


def request(method: str, revision: str = "", **params: Any) -> dict[str, Any]:
    meta = {"_meta": {"io.modelcontextprotocol/protocolVersion": revision}} if revision else {}
    return {"jsonrpc": "2.0", "id": 7, "method": method, "params": {**params, **meta}}


def result(message: object) -> dict[str, Any]:
    response = read(message)
    assert isinstance(response, dict) and response["id"] == 7
    answer: dict[str, Any] = response["result"]
    return answer


@pytest.mark.parametrize("version", [*HANDSHAKES, "1999-01-01", None])
def test_older_clients_use_the_handshake(version: str | None) -> None:
    response = result(request("initialize", protocolVersion=version))
    assert response["protocolVersion"] == (version if version in HANDSHAKES else HANDSHAKES[-1])
    assert response["serverInfo"]["name"] == "worknode-mesh"
    assert result(request("ping")) == {}, "older clients reject additional keys"
    assert set(result(request("tools/list"))) == {"tools"}


def test_newer_clients_name_their_revision_each_time() -> None:
    assert result(request("server/discover"))["supportedVersions"] == list(MODERN)
    listed = result(request("tools/list", MODERN[0]))
    assert listed["resultType"] == "complete" and listed["ttlMs"] > 0 and listed["cacheScope"]
    refused = read(request("tools/list", "2030-01-01"))
    assert isinstance(refused, dict)
    assert refused["error"]["code"] == -32022
    assert refused["error"]["data"] == {"supported": list(MODERN), "requested": "2030-01-01"}


def test_eight_tool_definitions_stay_small() -> None:
    listed = result(request("tools/list"))["tools"]
    assert [tool["name"] for tool in listed] == list(TOOLS)
    assert len(listed) == 8
    assert tokens(json.dumps(listed)) <= TOOLS_TOKENS_MAX


@pytest.mark.parametrize(
    ("message", "code"),
    [
        (None, -32600),
        ([], -32600),
        ({"id": 1}, -32600),
        ({"id": 1, "method": "resources/list"}, -32601),
        ({"id": 1, "method": "tools/call", "params": 3}, -32602),
        ({"id": 1, "method": "tools/call", "params": {"name": "prime", "arguments": []}}, None),
        ({"id": 1, "method": "tools/call", "params": {"name": "prime", "arguments": [1]}}, -32602),
        ({"method": "notifications/cancelled"}, None),
        ({"id": 1, "result": {}}, None),
    ],
)
def test_invalid_request_gets_an_error(message: object, code: int | None) -> None:
    response = read(message)
    assert (response["error"]["code"] if isinstance(response, dict) else None) == code


async def call(mesh: SingleNode, tool: str, session: str = "a", **arguments: Any) -> str:
    """Call a tool and return the text that the model reads, prefixed with `!` for an error."""
    message = json.dumps(request("tools/call", name=tool, arguments=arguments))
    reply = (await mesh.do("mcp", session, message=message))["reply"]["result"]
    (content,) = reply["content"]
    assert "structuredContent" not in reply
    return ("!" if reply["isError"] else "") + str(content["text"])


async def test_find_take_report_and_finish_take_four_calls(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.new("Draw the logo", set=[["description", "in blue"]])
        short = (await call(mesh, "ready")).split()[0]
        assert "description: in blue" in await call(mesh, "ready", claim=True)
        await call(mesh, "update", id=short, progress=50, note="half")
        text = await call(mesh, "finish", id=short, outcome="done", text="logo.svg", next=True)
        assert text == f"Done: {short} Draw the logo [completed]\nNext: Nothing is ready."


async def test_a_question_and_its_answer_reach_the_next_claim(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("Draw the logo")
        await call(mesh, "ready", claim=True)
        assert "[blocked]" in await call(mesh, "finish", id=task, outcome="asked", text="Colour?")
        assert "[pending]" in await call(mesh, "update", "b", id=task, answer="Blue")
        claimed = await call(mesh, "ready", claim=True)
        assert "Question: Colour?" in claimed and "Answer: Blue" in claimed


async def test_an_error_names_the_next_step(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("x")
        await mesh.do("claim", "ada", node=task)
        text = await call(mesh, "ready", id=task)
        assert text.startswith(f"!{task[:8]} is claimed by ada at ")
        assert text.endswith("; `ready` finds other work")
        assert "it takes id, " in await call(mesh, "update", nonsense=1)
        assert (
            await call(mesh, "finish") == "!the argument id is missing; pass it to the tool finish"
        )
        assert (await call(mesh, "show", id="zzzz")).startswith("!no item matches 'zzzz'")
        assert (await call(mesh, "create", title=["x"])).startswith("!invalid title: ['x']")


async def test_long_lists_are_paginated(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        ids = [await mesh.new(f"t{n}") for n in range(5)]
        first = await call(mesh, "ready", limit=2)
        assert first.splitlines()[-1] == f"More results: after={ids[1][:8]}"
        rest = await call(mesh, "ready", limit=9, after=ids[1][:8])
        assert [line.split()[1] for line in rest.splitlines()] == ["t2", "t3", "t4"]


async def test_stored_memory_is_recalled(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        await call(mesh, "remember", text="Which colour?", choice="blue", why="calm")
        await call(mesh, "remember", text="error[E7]: no ink /a.c:7", fix="buy ink")
        await call(mesh, "remember", text="The printer is loud")
        assert "choice: blue | rationale: calm" in await call(mesh, "search", text="colours")
        assert "fix: buy ink" in await call(mesh, "search", text="make\nerror[E7]: no ink /x:1")
        text = await call(mesh, "prime")
        assert '"Which colour?" "blue"' in text and "Commands" not in text


async def test_every_tool_does_its_job(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        first = (await call(mesh, "create", title="one", priority=0)).split()[1]
        other = (await call(mesh, "create", title="other", after=[first], description="d")).split()[
            1
        ]
        assert "waits for" in await call(mesh, "show", id=other)
        assert await call(mesh, "show", id=other, detail="short") == f"{other} other [pending]"
        await call(mesh, "update", id=other, fields={"priority": 3}, note="n")
        view = await call(mesh, "show", id=other)
        assert "P3" in view and ": n" in view
        for outcome, status in (("released", "pending"), ("postponed", "pending")):
            await call(mesh, "ready", id=first)
            text = await call(mesh, "finish", id=first, outcome=outcome, text="later")
            assert f"[{status}]" in text
        assert await call(mesh, "ready") == "Nothing is ready."


def test_the_tools_that_change_a_task_are_marked_as_destructive():
    tools = result(request("tools/list"))["tools"]
    marked = {tool["name"] for tool in tools if tool["annotations"]["destructiveHint"]}
    assert marked == {"update", "finish"}
