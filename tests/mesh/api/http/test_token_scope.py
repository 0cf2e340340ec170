"""A token for one part of the mesh: its agent can do no more through any door."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from mesh.core.errors import Conflict, Denied
from tests.mesh.api.http.test_listener import Site, site


async def parts(at: Site) -> tuple[str, str, Site]:
    """Two projects, and the door for an agent that is to work on the first."""
    mine, other = [(await at.do("create", title=title))["id"] for title in ("mine", "other")]
    made = await at.do("token_create", name="builder", under=mine)
    assert made["under"] == mine
    return mine, other, at._replace(token=made["token"])


async def test_it_works_in_its_part(tmp_path: Path) -> None:
    async with site(tmp_path, name="boss") as at:
        _, _, agent = await parts(at)
        made = (await agent.ask("POST", "/v1/op/create", {"title": "task"})).data
        held = (await agent.ask("POST", "/v1/op/ready", {"claim": True})).data
        assert held["id"] == made["id"] and held["claim"]["won"]
        done = (await agent.ask("POST", "/v1/op/done", {"node": made["id"]})).data
        assert done["status"] == "completed"
        shown = (await agent.ask("POST", "/v1/op/list", {})).data
        assert {row["title"] for row in shown} == {"task"}
        assert b"other" not in (await agent.ask("POST", "/v1/op/tree", {})).body


@pytest.mark.parametrize(
    ("name", "given"),
    [
        ("show", {"node": "OTHER"}),
        ("history", {"node": "OTHER"}),
        ("list", {"under": "."}),
        ("search", {"text": "x", "under": "OTHER"}),
        ("update", {"node": "OTHER", "set": [["title", "defaced"]]}),
        ("create", {"title": "x", "under": "OTHER"}),
        ("move", {"node": "MINE", "under": "OTHER"}),
        ("archive", {"node": ["MINE", "OTHER"]}),
        ("claim", {"node": "OTHER"}),
        ("status", {}),
        ("agents", {}),
        ("tell", {"to": "all", "text": "x"}),
        ("invite", {}),
        ("mcp", {"message": {}}),
    ],
)
async def test_no_door_lets_it_out(tmp_path: Path, name: str, given: dict[str, Any]) -> None:
    async with site(tmp_path, name="boss") as at:
        mine, other, agent = await parts(at)
        words = json.dumps(given).replace("OTHER", other).replace("MINE", mine)
        answer = await agent.ask("POST", f"/v1/op/{name}", json.loads(words))
        assert answer.status == 403, answer
        events = await agent.ask("GET", f"/v1/events?under={other}")
        assert events.status == 403
        assert {row["title"] for row in await at.do("list")} == {"mine", "other"}


async def test_paths_by_thing_show_it_no_more(tmp_path: Path) -> None:
    async with site(tmp_path, name="boss") as at:
        _, other, agent = await parts(at)
        await agent.ask("POST", "/v1/op/create", {"title": "task"})
        for path in ("/api/tasks", "/api/events?since=0"):
            answer = await agent.ask("GET", path)
            assert answer.status == 200 and b"task" in answer.body and b"other" not in answer.body
        assert (await agent.ask("GET", f"/api/tasks/{other}")).status == 403
        assert (await agent.ask("PATCH", f"/api/tasks/{other}", {"title": "x"})).status == 403


async def test_a_door_that_forgets_to_ask_does_not_help_it(tmp_path: Path) -> None:
    """Its session has a grant for that part alone, so what it wrote elsewhere counts nowhere."""
    async with site(tmp_path, name="boss") as at:
        mine, other, _ = await parts(at)
        as_it: dict[str, Any] = {"session": "builder", "set": [["title", "by it"]]}
        assert (await at.do("update", node=mine, **as_it))["title"] == "by it"
        with pytest.raises(Denied, match="outside the grant's scope"):
            await at.do("update", node=other, **as_it)
        with pytest.raises(Denied):
            await at.do("role", session="builder", name="worker", allow="read")


async def test_who_has_worked_everywhere_is_not_confined_afterwards(tmp_path: Path) -> None:
    async with site(tmp_path, name="boss") as at:
        mine = (await at.do("create", title="mine", session="coder"))["id"]
        with pytest.raises(Conflict, match="rights everywhere"):
            await at.do("token_create", under=mine, **{"as": "coder"})
