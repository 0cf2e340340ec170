"""Membranes filter the events that leave a subtree and validate those published to it."""

from __future__ import annotations

from contextlib import closing
from pathlib import Path

import pytest

from mesh.core.errors import Denied, NotFound, Precondition, UsageError
from mesh.features.events.watch import EventStream
from tests.mesh.features.members import mesh_of
from tests.mesh.features.single_node import SingleNode, single_node


async def event_types(mesh: SingleNode, cursor: int, node: str | None = None) -> list[str]:
    """Return the types of all events since *cursor*, as a subscriber at *node* receives them."""
    await mesh.new("the last", under=node or "/")
    args = {"node": node, "cursor": cursor, "types": (), "marks": False, "outside": True}
    types: list[str] = []
    with closing(EventStream.begin(mesh.context, args)) as stream:
        while (event := await stream.next())["title"] != "the last":
            types.append(event["type"])
    return types


def cursor_of(mesh: SingleNode) -> int:
    with closing(mesh.context.node.subscribe()) as events:
        return events.cursor


async def test_swarm_exposes_its_task_outcomes(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        swarm = await mesh.new("web", kind="swarm")
        cursor = cursor_of(mesh)
        task = await mesh.new("x", under=swarm)
        await mesh.do("claim", node=task)
        await mesh.do("done", node=task)
        outside = [event for event in await event_types(mesh, cursor) if event.startswith("task.")]
        assert outside == ["task.completed"]
        within = await event_types(mesh, cursor, node=swarm)
        assert "node.created" in within and "task.claimed" in within


async def test_events_are_filtered_and_renamed(tmp_path: Path) -> None:
    async with single_node(tmp_path) as mesh:
        project = await mesh.new("web", kind="project")
        high, low = [await mesh.new(p, under=project, priority=p) for p in ("0", "3")]
        membrane = await mesh.do(
            "membrane_set",
            node=project,
            rename=[["build.done", "release.ready"]],
            drop=["host"],
            where="priority <= high",
            accept=["build.done: host, version"],
            **{"pass": ["build.*"]},
        )
        assert membrane["version"] == 1
        cursor, data = cursor_of(mesh), '{"host": "a", "version": 7}'
        for about in (low, high):
            await mesh.do("emit", type="build.done", about=about, data=data)
        args = {"node": None, "cursor": cursor, "types": (), "marks": False, "outside": True}
        with closing(EventStream.begin(mesh.context, args)) as stream:
            event = await stream.next()
            while event["type"] != "release.ready":
                event = await stream.next()
        assert (event["node"], event["data"]) == (high, {"version": 7})
        with pytest.raises(Precondition, match="web does not accept the event 'x'"):
            await mesh.do("emit", type="x", about=high)
        with pytest.raises(Precondition, match="with the fields host, version"):
            await mesh.do("emit", type="build.done", about=high, data='{"host": "a"}')
        await mesh.do("emit", type="x")
        assert [rule["version"] for rule in await mesh.do("membrane_show", node=high)] == [1]
        await mesh.do("membrane_remove", node=project)
        await mesh.do("emit", type="x", about=high)


async def test_errors_and_permissions(tmp_path: Path) -> None:
    async with mesh_of(tmp_path) as members:
        project = await members.anna.new("web", kind="project")
        with pytest.raises(UsageError, match="cannot have a membrane"):
            await members.anna.do("membrane_set", node="/")
        with pytest.raises(NotFound):
            await members.anna.do("membrane_remove", node=project)
        bob = await members.join("bob")
        with pytest.raises(Denied):
            await bob.do("membrane_set", node=project)
