"""`show` prints a task's input, as a command and as an MCP tool."""

import json

import pytest

from cli.output.tree import show
from mesh.worknode.swarms.inputs import PREVIEW_CHARACTERS_MAX
from tests.mesh.features.members import mesh_of


@pytest.fixture
async def member(tmp_path):
    async with mesh_of(tmp_path) as mesh:
        yield mesh.anna


@pytest.mark.parametrize("text", ['{"text": "größer"}', "0", '""'])
async def test_a_short_input_is_shown_whole(member, text):
    task = (await member.do("create", title="x", input=text))["id"]
    assert f"  input     {text}" in show(await member.do("show", node=task)).splitlines()
    params = {"name": "show", "arguments": {"id": task}}
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    reply = (await member.do("mcp", message=json.dumps(call)))["reply"]
    assert f"input: {text}" in reply["result"]["content"][0]["text"].splitlines()


async def test_a_long_input_is_cut_off(member):
    text = json.dumps("long " * 8_000)
    await member.do("create", title="x", input=text)
    shown = await member.do("show", node="/x")
    assert shown["input_preview"] == text[:PREVIEW_CHARACTERS_MAX] + "…"


async def test_a_task_without_an_input_has_no_preview(member):
    await member.do("create", title="x")
    assert "input_preview" not in await member.do("show", node="/x")
