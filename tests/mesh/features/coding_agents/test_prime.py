"""The context that an agent receives at the start of a session."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.features.coding_agents.briefing import COMMANDS, TOKENS_MAX, text_of, tokens
from tests.mesh.features.documented import CHARACTERS_MAX
from tests.mesh.features.single_node import single_node


async def test_resuming_agent_gets_the_previous_state(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        shop = await mesh.new("shop", kind="project")
        task = await mesh.new("Fix the login", under=shop)
        waiting = await mesh.new("Release", under=shop, after=[task])
        await mesh.do("claim", node=task, branch="fix/login")
        await mesh.do("progress", node=task, percent=40, note="tests are left")
        await mesh.do("decide", question="Which hash?", choice="argon2", why="it is slow")
        await mesh.do("error_add", text="error: no salt at 0x1f", fix="set SALT")
        briefing = await mesh.do("prime")
        assert [claim["short"] for claim in briefing["claims"]] == [task[:8]]
        assert briefing["agent"].startswith("a at ")
        await mesh.do("fail", node=task, reason="the server was down")
        await mesh.do("done", "b", node=await mesh.new("other"), result="as planned")

        assert task not in [task["id"] for task in (await mesh.do("prime", "b"))["ready"]]
        await mesh.do("claim", "b", node=task)
        text = text_of(await mesh.do("prime", "b"))
        for fact in (
            f'{task[:8]} "Fix the login", 40 % done, branch fix/login',
            'last note "tests are left", failed before: "the server was down"',
            '"Which hash?" "argon2", because "it is slow"',
            '"error: no salt at 0x1f": "set SALT"',
            f'{waiting[:8]} "Release" waits for {task[:8]}',
            '"other" by b at ',
        ):
            assert fact in text


async def test_notes_on_the_work_come_first(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("x", under=await mesh.new("shop", kind="project"))
        await mesh.do("claim", node=task)
        await mesh.do("decide", question="Near?", choice="yes")
        for number in range(9):
            await mesh.do("decide", "b", question=f"Far {number}?", choice="yes")
        questions = [decision["question"] for decision in (await mesh.do("prime"))["decisions"]]
        assert questions == ["Near?", "Far 8?", "Far 7?", "Far 6?"]


@pytest.mark.full
@pytest.mark.parametrize("letter", ["word ", "abcdef ", "ä", "漢", "🎉", "0x3f ", "\n# x\u202e "])
async def test_output_length_is_bounded(tmp_path: Path, letter: str) -> None:
    async with single_node(tmp_path) as mesh:
        long = letter * 200
        for number in range(12):
            task = await mesh.new(f"{number} {letter * 40}".replace("\n", " "))
            if number < 9:
                await mesh.do("claim", node=task)
                await mesh.do("progress", node=task, percent=1, note=long)
            await mesh.do("decide", question=f"{number} {long}", choice=long, why=long)
            await mesh.do("error_add", text=f"error: e{number}x {long}", fix=long)
            await mesh.do("remember", text=long)
        text = text_of(await mesh.do("prime"))
        assert tokens(text) <= TOKENS_MAX and len(text) <= CHARACTERS_MAX
        assert text.endswith(COMMANDS)
        assert "Claimed by you:" in text
        assert "\n#" not in text and "\u202e" not in text, "user text cannot become a heading"
