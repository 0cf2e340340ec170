"""Hook responses for coding agents at each session event, in each agent's format."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any, Final

import pytest

from mesh.features.coding_agents.hook_formats import MOMENTS, HookResponse, moment_of, output
from mesh.operations.specs.memory import TOOLS
from tests.mesh.features.documented import CHARACTERS_MAX, DOCUMENTED, read, text_in
from tests.mesh.features.single_node import SingleNode, single_node

CASES: Final = [(tool, event) for tool, events in DOCUMENTED.items() for event in events]


@pytest.mark.parametrize(("tool", "event"), CASES)
@pytest.mark.parametrize(
    "response", [HookResponse(), HookResponse('a "text"\n'), HookResponse("halt", halts=True)]
)
def test_each_agent_gets_its_documented_format(
    tool: str, event: str, response: HookResponse
) -> None:
    document = read(tool, event, output(tool, event, response))
    assert text_in(document) in {"", response.text}
    if moment_of(event) == "use":
        permission = document.get("hookSpecificOutput", document)
        refusals = {permission.get(key) for key in ("permissionDecision", "decision", "permission")}
        assert ("deny" in refusals) == response.halts


def test_event_name_spellings_are_normalized() -> None:
    assert {moment_of(name) for name in ("SessionStart", "session-start", "sessionStart")} == {
        "start"
    }
    assert all(moment_of(moment) == moment for moment in MOMENTS)
    assert moment_of("../../etc") == ""


async def hook_text(mesh: SingleNode, event: str, session: str = "a", **args: Any) -> str:
    result = await mesh.do("hook", session, event=event, tool="claude", **args)
    return str(result["text"])


async def test_agent_with_a_lost_claim_is_halted_once(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("Fix the login")
        await mesh.do("claim", node=task)
        assert await hook_text(mesh, "PreToolUse") == ""
        await mesh.do("update", "boss", node=task, set=[["status", "cancelled"]])
        assert await hook_text(mesh, "Stop") == "", "the notice waits for the next tool call"
        assert await hook_text(mesh, "PreToolUse") == (
            f'Your claim on {task[:8]} "Fix the login" has ended: cancelled. '
            "`mesh ready` lists the available tasks."
        )
        assert await hook_text(mesh, "PreToolUse") == ""


async def test_agents_own_changes_are_not_reported(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        for verb in ("done", "release", "fail"):
            task = await mesh.new(verb)
            await mesh.do("claim", node=task)
            await hook_text(mesh, "PreToolUse")
            await mesh.do(verb, node=task)
            assert await hook_text(mesh, "PreToolUse") == ""


async def test_agent_is_reminded_once_at_stop(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        assert await hook_text(mesh, "Stop") == ""
        task = await mesh.new("x")
        await mesh.do("claim", node=task)
        assert await hook_text(mesh, "Stop", again=True) == ""
        assert f"This session still has claims, so no one else can take: {task[:8]}" in (
            await hook_text(mesh, "Stop")
        )
        assert await hook_text(mesh, "Stop") == ""


async def test_context_is_repeated_after_compaction(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        assert "You are a at" in await hook_text(mesh, "SessionStart")
        assert await hook_text(mesh, "BeforeAgent") == ""
        await hook_text(mesh, "PreCompress")
        assert "You are a at" in await hook_text(mesh, "BeforeAgent")
        assert await hook_text(mesh, "BeforeAgent") == ""


async def test_context_is_repeated_at_tool_use_for_agents_that_read_it_there(
    tmp_path: Path,
) -> None:
    async with single_node(tmp_path) as mesh:
        await hook_text(mesh, "compact")
        assert (await mesh.do("hook", event="BeforeTool", tool="gemini"))["text"] == ""
        result = await mesh.do("hook", event="PreToolUse", tool="claude")
        assert "You are a at" in result["text"] and not result["halts"]
        assert await hook_text(mesh, "PreToolUse") == ""


async def test_long_task_list_is_truncated(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        tasks = [await mesh.new(f"{number} {'long ' * 90}") for number in range(30)]
        for task in tasks:
            await mesh.do("claim", node=task)
        reminder = await hook_text(mesh, "Stop")
        assert ", and 22 more. " in reminder and len(reminder) < CHARACTERS_MAX
        for task in tasks:
            await mesh.do("update", "boss", node=task, set=[["status", "cancelled"]])
        refusal = await hook_text(mesh, "PreToolUse")
        assert "22 more claims have ended. " in refusal and len(refusal) < CHARACTERS_MAX


async def test_messages_are_delivered_once_and_block_nothing(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.do("tell", "boss", to="all", text='Stop "now"')
        result = await mesh.do("hook", event="PreToolUse", tool="claude")
        assert result["text"].endswith("says: \"Stop 'now'\". `mesh inbox` marks it as read.")
        assert not result["halts"]
        assert await hook_text(mesh, "PreToolUse") == ""
        assert "Stop" in (await mesh.do("hook", "b", event="stop", tool="cursor"))["text"]


async def test_known_error_returns_its_fix(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.do("error_add", text="error[E1]: no way /a:1", fix='say "please"')
        text = await hook_text(mesh, "PostToolUseFailure", text="make\nerror[E1]: no way /b/c:77")
        assert text.endswith("\"say 'please'\"")
        assert await hook_text(mesh, "PostToolUseFailure", text="error: other") == ""


async def test_session_is_recognized_by_each_of_its_names(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("x")
        await mesh.do("claim", "@node:1:2", node=task)
        text = await hook_text(mesh, "Stop", "@gemini=77", others=["@node:1:2"])
        assert task[:8] in text
        await hook_text(mesh, "SessionEnd", "@gemini=77", others=["@node:1:2"])
        assert await mesh.ready() == ["x"], "its claims are released"
        await mesh.do("claim", "@node:1:2", node=task)
        await hook_text(mesh, "BeforeTool", "@gemini=77", others=["@node:1:2"])
        await mesh.do("update", "boss", node=task, set=[["status", "cancelled"]])
        text = await hook_text(mesh, "BeforeTool", "@gemini=77", others=["@node:1:2"])
        assert "has ended: cancelled" in text, "even after its last claim has ended"


def test_every_agent_has_hook_formats() -> None:
    assert {*DOCUMENTED, "opencode"} == set(TOOLS)
    assert json.loads(output("opencode", "use", HookResponse("x", halts=True))) == {
        "text": "x",
        "halts": True,
    }
