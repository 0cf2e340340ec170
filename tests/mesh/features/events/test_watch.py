"""Events delivered to subscribers of a subtree."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import trio
from attrs import evolve

from mesh.core.events import Event
from mesh.features.events.watch import concerns
from mesh.node.node import open_node
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.worknode.syntax.text import TRASH_NAME
from tests.mesh.node.nodes import LOOPBACK, founded
from tests.mesh.replica.raw_writer import create, put
from tests.mesh.replica.scenario import Scenario

#: Long enough to read a test's few events, which are already stored.
LISTEN_S = 0.5


async def do(context: Context, name: str, **args: Any) -> dict[str, Any]:
    result: dict[str, Any] = await perform(context, OPERATIONS[name], args)
    return result


async def watched_events(
    context: Context, node: str, *, key: str = "title"
) -> list[tuple[str, Any]]:
    """Return (type, title or another *key*) of each event that subscribers of *node* receive."""
    events: list[tuple[str, Any]] = []

    async def collect(event: dict[str, Any]) -> None:
        events.append((event["type"], event[key]))

    with trio.move_on_after(LISTEN_S):
        await do(evolve(context, emit=collect), "watch", node=node, cursor=0)
    return events


def test_events_of_items_without_a_location_reach_all_subscribers() -> None:
    """A fork can undo a Worknode's creation, and with it its position in the tree."""
    stage = Scenario()
    twin = stage.bob.twin()
    creation = create(stage.task, own=(stage.bob.author, 2))
    stage.node.receive([stage.bob.data(creation)])
    stage.node.receive([twin.data(put(stage.task, "f", 2))])
    store = stage.node.replica.store
    assert not store.exists(creation.node)
    event = Event(1, 1, "node.updated", creation.node, b"", b"", ())
    assert concerns(store, event, stage.task)
    assert concerns(store, event._replace(node=stage.task), stage.top)
    assert not concerns(store, event._replace(node=stage.top), stage.task)


async def test_events_describe_changes_in_the_terms_of_other_commands(tmp_path: Path) -> None:
    async with open_node(founded(tmp_path / "a"), listen=LOOPBACK, mdns=False) as node:
        context = Context(node, is_running=True)
        there = (await do(context, "create", title="there"))["id"]
        task = (await do(context, "create", title="task"))["id"]
        await do(context, "move", node=task, under=there)
        await do(context, "archive", node=task)
        events = await watched_events(context, task, key="data")
        assert events[0] == ("node.created", "task")
        assert events[-2:] == [("node.moved", there), ("node.archived", TRASH_NAME)]


async def test_subscriber_sees_items_leave_its_subtree(tmp_path: Path) -> None:
    async with open_node(founded(tmp_path / "a"), listen=LOOPBACK, mdns=False) as node:
        context = Context(node, is_running=True)
        here = (await do(context, "create", title="here", kind="project"))["id"]
        there = (await do(context, "create", title="there", kind="project"))["id"]
        old = (await do(context, "create", title="old", under=here))["id"]
        gone = (await do(context, "create", title="gone", under=here))["id"]
        await do(context, "archive", node=old)
        await do(context, "move", node=gone, under=there)
        left = [event for event in await watched_events(context, here) if event[1] != "here"]
        assert {("node.archived", "old"), ("node.moved", "gone")} <= set(left)
        assert ("node.moved", "gone") in await watched_events(context, there)
        # Later events reach the subscribers of its last parent, not those of earlier ones.
        await do(context, "update", node=gone, set=[["title", "away"]])
        await do(context, "archive", node=gone)
        assert ("node.archived", "away") in await watched_events(context, there)
        assert ("node.archived", "away") not in await watched_events(context, here)
