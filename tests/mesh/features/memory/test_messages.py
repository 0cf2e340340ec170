"""Messages reach their recipients, and the sender sees who has read them."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from mesh.core.errors import Conflict, NotFound
from mesh.features.coding_agents.briefing import text_of
from tests.mesh.features.single_node import SingleNode, single_node


async def texts(mesh: SingleNode, session: str, **args: Any) -> list[str]:
    return [message["text"] for message in await mesh.do("inbox", session, **args)]


async def test_message_is_read_once_and_the_sender_sees_the_receipt(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.do("claim", "ada", node=await mesh.new("x"))
        message = await mesh.do("tell", "bob", to="ada", text="Look at\nthis")
        assert message["to"] == [f"ada at {mesh.context.node.name}"]
        assert await texts(mesh, "bob") == await texts(mesh, "eve") == []
        assert "told" not in text_of(await mesh.do("prime"))
        assert f'- bob at {mesh.context.node.name}: "Look at this"' in text_of(
            await mesh.do("prime", "ada")
        )
        assert await texts(mesh, "ada", keep=True) == ["Look at\nthis"]
        assert await texts(mesh, "ada") == ["Look at\nthis"]
        assert await texts(mesh, "ada") == []
        (sent,) = await mesh.do("inbox", "bob", sent=True)
        assert sent["read_by"] == [f"ada at {mesh.context.node.name}"]


async def test_single_message_can_be_acknowledged(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        first, _ = [await mesh.do("tell", "boss", to="all", text=text) for text in ("one", "two")]
        assert await texts(mesh, "ada", node=first["id"]) == ["one"]
        assert await texts(mesh, "ada") == ["two"]


async def test_sender_can_be_replied_to(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.do("tell", "boss", to="all", text="Who is here?")
        (question,) = await mesh.do("inbox", "ada")
        for to in (question["from"], "boss"):
            message = await mesh.do("tell", "ada", to=to, text=f"I am, {to}")
            assert message["to"] == [question["from"]], "though it has never claimed a task"
        assert await texts(mesh, "bob") == ["Who is here?"]
        assert await texts(mesh, "boss") == ["I am, boss", f"I am, {question['from']}"]


async def test_names_that_differ_only_in_case_are_distinct(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        for name in ("ada", "Ada"):
            await mesh.do("claim", name, node=await mesh.new("x"))
        await mesh.do("tell", "boss", to="Ada", text="hello")
        with pytest.raises(Conflict, match="matches 2 recipients"):
            await mesh.do("tell", "boss", to="ADA", text="either of you")
        assert (await texts(mesh, "Ada"), await texts(mesh, "ada")) == (["hello"], [])


async def test_task_message_goes_to_the_current_holder(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("x")
        message = await mesh.do("tell", "boss", to=task[:8], text="in blue")
        assert message["to"] == ["the holder of x"]
        assert await texts(mesh, "a") == []
        await mesh.do("claim", node=task)
        assert await texts(mesh, "a") == ["in blue"]


async def test_broadcast_is_read_by_each_recipient(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        for to in ("all", mesh.context.node.name, "All", mesh.context.node.name.upper()):
            await mesh.do("tell", "boss", to=to, text="hello")
            for session in ("a", "b"):
                assert await texts(mesh, session) == ["hello"]
                assert await texts(mesh, session) == []


async def test_missing_recipient_is_an_error(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        with pytest.raises(NotFound, match="no recipient is named 'nobody'"):
            await mesh.do("tell", to="nobody", text="x")
