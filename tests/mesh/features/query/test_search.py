"""Full-text search, ranking and saved queries."""

from __future__ import annotations

from pathlib import Path

import pytest

from mesh.core.errors import NotFound, UsageError
from tests.mesh.features.single_node import SingleNode, single_node


async def search_titles(mesh: SingleNode, text: str, **args: object) -> list[str]:
    return [task["title"] for task in await mesh.do("search", text=text, **args)]


async def test_closest_title_match_ranks_first(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        for title in ("The shopping cart", "cart", "A cart is full", "Cart: empty it", "Wheels"):
            await mesh.new(title, key=title)
        await mesh.do("update", node="/Wheels", add=[["comments", "as on a cart"]])
        await mesh.do("update", node="/cart", set=[["status", "done"]])
        order = ["cart", "Cart: empty it", "A cart is full", "The shopping cart", "Wheels"]
        assert sorted(await search_titles(mesh, "CART")) == sorted(order)
        assert (await search_titles(mesh, "CART"))[:2] == order[:2]
        assert (await search_titles(mesh, "CART"))[-1] == "Wheels"
        # Words match in any order; exact phrases rank first.
        assert await search_titles(mesh, "full cart") == ["A cart is full"]
        assert await search_titles(mesh, "cart", status="done") == ["cart"]
        assert await search_titles(mesh, "cart", limit=1) == ["cart"]
        assert await search_titles(mesh, "cart", sort="title", limit=2) == [
            "A cart is full",
            "cart",
        ]
        assert await search_titles(mesh, "completed") == []


async def test_languages_without_spaces_are_searched_too(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        await mesh.new("決済画面の不具合を直す")
        await mesh.new("ΔΈΛΤΑ Straße")
        assert await search_titles(mesh, "不具合") == ["決済画面の不具合を直す"]
        assert await search_titles(mesh, "δέλτα STRASSE") == ["ΔΈΛΤΑ Straße"]


async def test_search_reflects_current_state_and_scope(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        project = await mesh.new("shop", kind="project")
        pay = await mesh.new("pay by card", under=project)
        await mesh.new("pay by cash")
        assert await search_titles(mesh, "pay", under="/shop") == ["pay by card"]
        # A buffered LOCAL write is searchable before it is in the log.
        await mesh.do("update", node=pay, set=[["title", "pay by phone"]], local=True)
        assert await search_titles(mesh, "phone") == ["pay by phone"]
        assert await search_titles(mesh, "by card") == []
        await mesh.do("archive", node=pay)
        assert await search_titles(mesh, "pay") == ["pay by cash"]
        assert await search_titles(mesh, "pay", archived=True) == ["pay by phone"]


async def test_result_line_matches_the_full_view(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        task = await mesh.new("pay", set=[["priority", 1]])
        await mesh.do("kind_add", name="idea", status="asked,told")
        await mesh.new("rest", kind="idea", under=task)
        await mesh.do("claim", "bot", node=task)
        views, lines = await mesh.do("list"), await mesh.do("list", answer="short")
        assert lines == [{name: view[name] for name in lines[0]} for view in views]
        views, lines = await mesh.do("tree"), await mesh.do("tree", answer="short")
        assert lines == [{name: view[name] for name in lines[0]} for view in views]


async def test_saved_query_is_shared_with_all_members(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        for priority, title in enumerate(("pay", "ship", "rest")):
            await mesh.new(title, set=[["priority", priority]])
        await mesh.do("view_save", name="Urgent", where="priority < high", sort="title")
        assert [task["title"] for task in await mesh.do("view_show", name="urgent")] == ["pay"]
        await mesh.do("view_save", name="URGENT", where="priority <= high", fields="title")
        (saved,) = await mesh.do("view_list")
        assert (saved["name"], saved["sort"], saved["fields"]) == ("Urgent", None, "title")
        assert [task["title"] for task in await mesh.do("view_show", name="urgent")] == [
            "pay",
            "ship",
        ]
        with pytest.raises(NotFound, match="no saved query is named 'urgnt'") as caught:
            await mesh.do("view_show", name="urgnt")
        assert "did you mean Urgent?" in (caught.value.hint or "")
        with pytest.raises(UsageError, match="prioritty"):
            await mesh.do("view_save", name="x", where="prioritty = 1")
