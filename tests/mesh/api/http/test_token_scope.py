"""Subtree-scoped tokens are confined through every interface."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest

from mesh.core.errors import Conflict, Denied
from mesh.operations.specs import OPERATIONS
from tests.mesh.api.http.sites import Site, open_site
from tests.mesh.features.members import mesh_of

pytestmark = pytest.mark.full


async def scoped_setup(at: Site) -> tuple[str, str, Site]:
    """Create two projects, and a client whose token is confined to the first."""
    mine, other = [(await at.do("create", title=title))["id"] for title in ("mine", "other")]
    created = await at.do("token_create", name="builder", under=mine)
    assert created["under"] == mine
    return mine, other, at._replace(token=created["token"])


async def test_token_works_inside_its_subtree(tmp_path: Path) -> None:
    async with open_site(tmp_path, name="boss") as at:
        _, _, agent = await scoped_setup(at)
        created = (await agent.ask("POST", "/v1/op/create", {"title": "task"})).data
        held = (await agent.ask("POST", "/v1/op/ready", {"claim": True})).data
        assert held["id"] == created["id"] and held["claim"]["won"]
        done = (await agent.ask("POST", "/v1/op/done", {"node": created["id"]})).data
        assert done["status"] == "completed"
        rows = (await agent.ask("POST", "/v1/op/list", {})).data
        assert {row["title"] for row in rows} == {"task"}
        assert b"other" not in (await agent.ask("POST", "/v1/op/tree", {})).body


@pytest.mark.parametrize(
    ("name", "args"),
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
        ("comment", {"node": "OTHER", "text": "x"}),
        ("remember", {"text": "x", "under": "OTHER"}),
        ("update", {"node": "MINE", "add": {"blocks": "OTHER"}}),
        ("create", {"title": "x", "set": {"related": "OTHER"}}),
    ],
)
async def test_no_interface_escapes_the_subtree(
    tmp_path: Path, name: str, args: dict[str, Any]
) -> None:
    async with open_site(tmp_path, name="boss") as at:
        mine, other, agent = await scoped_setup(at)
        body = json.dumps(args).replace("OTHER", other).replace("MINE", mine)
        response = await agent.ask("POST", f"/v1/op/{name}", json.loads(body))
        assert response.status == 403, response
        events = await agent.ask("GET", f"/v1/events?under={other}")
        assert events.status == 403
        assert {row["title"] for row in await at.do("list")} == {"mine", "other"}


async def test_rest_paths_are_confined_too(tmp_path: Path) -> None:
    async with open_site(tmp_path, name="boss") as at:
        _, other, agent = await scoped_setup(at)
        await agent.ask("POST", "/v1/op/create", {"title": "task"})
        for path in ("/api/tasks", "/api/events?since=0"):
            response = await agent.ask("GET", path)
            assert (
                response.status == 200
                and b"task" in response.body
                and b"other" not in response.body
            )
        assert (await agent.ask("GET", f"/api/tasks/{other}")).status == 403
        assert (await agent.ask("PATCH", f"/api/tasks/{other}", {"title": "x"})).status == 403


async def test_scope_is_enforced_when_an_interface_omits_its_check(tmp_path: Path) -> None:
    """The token's session has a grant for its subtree only, so its writes elsewhere are invalid."""
    async with open_site(tmp_path, name="boss") as at:
        mine, other, _ = await scoped_setup(at)
        as_builder: dict[str, Any] = {"session": "builder", "set": [["title", "by it"]]}
        assert (await at.do("update", node=mine, **as_builder))["title"] == "by it"
        with pytest.raises(Denied, match="outside the grant's scope"):
            await at.do("update", node=other, **as_builder)
        with pytest.raises(Denied):
            await at.do("role", session="builder", name="worker", allow="read")


async def test_session_that_was_unrestricted_is_not_confined_afterwards(tmp_path: Path) -> None:
    async with open_site(tmp_path, name="boss") as at:
        mine = (await at.do("create", title="mine", session="coder"))["id"]
        with pytest.raises(Conflict, match="mesh-wide permissions"):
            await at.do("token_create", under=mine, **{"as": "coder"})


async def tool(at: Site, name: str, **arguments: Any) -> tuple[str, bool]:
    """Call an MCP tool over HTTP; return its text and whether it is an error."""
    params = {"name": name, "arguments": arguments}
    call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": params}
    result = json.loads((await at.ask("POST", "/mcp", call)).body)["result"]
    return result["content"][0]["text"], result["isError"]


async def test_scope_follows_current_positions(tmp_path: Path) -> None:
    async with open_site(tmp_path, name="boss") as at:
        _, other, agent = await scoped_setup(at)
        gone = (await agent.ask("POST", "/v1/op/create", {"title": "gone", "key": "k"})).data["id"]
        await at.do("move", node=gone, under=other)
        await at.do("update", node=gone, set={"title": "HIDDEN"})
        for name, args in (
            ("show", {"node": gone}),
            ("update", {"node": gone, "set": {"notes": "x"}}),
            ("create", {"title": "gone", "key": "k"}),
        ):
            assert (await agent.ask("POST", f"/v1/op/{name}", args)).status == 403
        assert b"HIDDEN" not in (await agent.ask("GET", "/api/events?since=0")).body
        await at.do("archive", node=gone)
        assert (await agent.ask("POST", "/v1/op/show", {"node": gone})).status == 403

        own = (await agent.ask("POST", "/v1/op/create", {"title": "own"})).data["id"]
        assert (await agent.ask("POST", "/v1/op/archive", {"node": own})).data["archived"]
        restored = await agent.ask("POST", "/v1/op/move", {"node": own, "under": "/mine"})
        assert not restored.data["archived"]


async def test_comments_prime_and_mcp_work_without_leaking_other_subtrees(
    tmp_path: Path,
) -> None:
    error = "connection refused to database"
    async with open_site(tmp_path, name="boss") as at:
        _, other, agent = await scoped_setup(at)
        await at.do("error_add", text=error, fix="HIDDEN")
        await at.do("decide", question="Which database?", choice="HIDDEN", under=other)
        await at.do("tell", to="all", text="HIDDEN")
        await at.do("create", title="HIDDEN database", under=other, priority="0")
        await at.do("done", node=(await at.do("create", title="HIDDEN too", under=other))["id"])
        task = (await at.do("create", title="task", under="/mine"))["id"]

        assert (
            await agent.ask("POST", "/v1/op/comment", {"node": task, "text": "x"})
        ).status == 200
        calls: list[tuple[str, dict[str, Any], str]] = [
            ("prime", {}, "task"),
            ("ready", {}, "task"),
            ("remember", {"text": "the database is slow"}, "slow"),
            ("search", {"text": "database"}, "slow"),
            ("search", {"text": error}, ""),
            ("ready", {"claim": True}, "task"),
            ("finish", {"id": task, "outcome": "failed", "text": error}, "Failed"),
        ]
        for name, arguments, expected in calls:
            text, is_error = await tool(agent, name, **arguments)
            assert not is_error and expected in text and "HIDDEN" not in text, (name, text)
        assert (await tool(agent, "show", id=other))[1]


async def test_a_read_token_gets_only_the_reading_tools(tmp_path: Path) -> None:
    async with open_site(tmp_path, may=["read"]) as at:
        await at.do("create", title="task")
        assert not (await tool(at, "ready"))[1]
        assert (await tool(at, "ready", claim=True))[1]
        assert (await tool(at, "create", title="x"))[1]
        tools = at._replace(token=(await at.do("token_create", may=["mcp"]))["token"])
        assert not (await tool(tools, "create", title="x"))[1]
        assert (await tools.ask("POST", "/v1/op/create", {"title": "x"})).status == 403


def test_subtree_declarations_name_real_arguments() -> None:
    for operation in OPERATIONS.values():
        names = {argument.name for argument in operation.arguments}
        assert set(operation.subtree or ()) <= names, operation.name


async def test_it_is_not_offered_a_task_that_its_grant_does_not_cover(tmp_path: Path) -> None:
    async with open_site(tmp_path, name="boss") as at:
        mine, other, agent = await scoped_setup(at)
        moved = await at.do("create", title="moved in", under=other, priority="0")
        await at.do("move", node=moved["id"], under=mine)
        await at.do("create", title="own", under=mine)
        offered = (await agent.ask("POST", "/v1/op/ready", {})).data
        assert [task["title"] for task in offered] == ["own"]
        assert (await agent.ask("POST", "/v1/op/ready", {"claim": True})).data["title"] == "own"


@pytest.mark.parametrize("may", ["work", "all"])
@pytest.mark.parametrize("route", ["done", "close", "mcp"])
async def test_token_cannot_make_the_node_run_git(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, may: str, route: str
) -> None:
    folders: list[str] = []

    async def git(folder: str, *_: str) -> str:
        folders.append(folder)
        return ""

    monkeypatch.setattr("mesh.features.policy.commits._git", git)
    private = str(tmp_path / "private")
    async with open_site(tmp_path, name="boss") as at:
        # Both a plan and a gate make `done` read the commits in the caller's folder.
        await at.do("plan_add", title="plan", phase=["build: src/**"])
        await at.do("gate_add", name="tests", run="true")
        task, own = [(await at.do("create", title=title))["id"] for title in ("task", "own")]
        agent = at._replace(token=(await at.do("token_create", name="agent", may=[may]))["token"])
        await agent.ask("POST", "/v1/op/claim", {"node": task})
        arguments = {"node": task}
        if route == "mcp":
            call = {"name": "finish", "arguments": {"id": task, "outcome": "done"}}
            message = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": call}
            arguments = {"message": json.dumps(message)}
        response = await agent.ask("POST", f"/v1/op/{route}", {**arguments, "folder": private})
        assert b"`folder` is ignored" in response.body
        assert (await at.do("show", node=task))["stage"] == "review"
        assert folders == []

        await at.do("claim", node=own)
        await at.do("done", node=own, folder=private)
        assert set(folders) == {private}, "the home's owner may name a folder"


async def test_a_token_is_confined_under_the_grant_that_may_delegate(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as mesh:
        shop, wiki = [await mesh.anna.new(it, kind="project") for it in ("Shop", "Wiki")]
        ben = await mesh.join("ben", role="validator")
        await mesh.anna.do("grant", who="ben", on=shop, role="member")
        await mesh.agree(mesh.anna, ben)
        agent = await ben.with_token(under=shop)
        await agent.new("Order", under=shop)
        with pytest.raises(Denied):
            await ben.do("token_create", under=wiki)
