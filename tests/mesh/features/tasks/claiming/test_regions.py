"""Regions of agents and tasks, and work stealing between them."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AsyncExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import trio

from mesh.core.errors import Precondition, UsageError
from mesh.node.clock import wall_ms
from mesh.node.node import Node, open_node
from mesh.node.setup import prepare_join
from mesh.operations.context import Context
from tests.mesh.features.single_node import SingleNode
from tests.mesh.node.nodes import LOOPBACK, founded, ticket_from
from tests.waiting import until

pytestmark = pytest.mark.full


AGENTS = 100


async def test_the_tasks_of_the_own_region_come_first(tmp_path: Path) -> None:
    home = founded(tmp_path / "a")
    async with open_node(home, listen=LOOPBACK, mdns=False, region="EU") as node:
        mesh = SingleNode(Context(node, is_running=True))
        east = await mesh.new("east", kind="swarm", set=[["region", "US-East"]])
        inner = await mesh.new("inner", kind="project", under=east)
        await mesh.new("far", under=inner, priority="0")
        moved = await mesh.new("own field", under=inner, set=[["region", "eu"]])
        await mesh.new("anywhere")
        assert await mesh.ready() == ["own field", "anywhere", "far"]
        rows = {region["region"]: region["ready"] for region in await mesh.do("regions")}
        assert rows == {"": 1, "eu": 1, "us-east": 1}
        await mesh.do("update", node=east, set=[["region", "eu"]])
        assert await mesh.ready() == ["far", "own field", "anywhere"]
        await mesh.do("update", node=moved, set=[["region", "asia"]])
        assert await mesh.ready() == ["far", "anywhere", "own field"]
        await mesh.do("ready", claim=True)
        own = next(region for region in await mesh.do("regions") if region["region"] == "eu")
        assert own == {
            "region": "eu",
            "nodes": 1,
            "agents": 1,
            "ready": 0,
            "running": 1,
            "idle": 0,
            "heard_s": 0.0,
            "helped": {},
        }


async def test_a_session_with_several_claims_is_one_agent_with_several_running_tasks(tmp_path):
    async with open_node(founded(tmp_path / "a"), listen=LOOPBACK, mdns=False) as node:
        mesh = SingleNode(Context(node, is_running=True))
        for title in "abc":
            await mesh.do("claim", "loop", node=await mesh.new(title))
        (row,) = await mesh.do("regions")
        assert (row["agents"], row["running"]) == (1, 3)


async def test_a_region_is_named_in_one_line(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="region name"):
        async with open_node(tmp_path, listen=(), mdns=False, region="x" * 65):
            pass


async def test_idle_agent_helps_a_region_with_surplus_work(tmp_path: Path) -> None:
    home = founded(tmp_path / "a")
    async with open_node(home, listen=LOOPBACK, mdns=False, region="eu") as node:
        mesh = SingleNode(Context(node, is_running=True))
        assert await mesh.do("ready", "idle", claim=True, waits=True) is None
        await node.seal()  # The idle count is updated after that.
        assert node.beats.idle == 1
        east = await mesh.new("east", kind="swarm", set=[["region", "us-east"]])
        for title in ("first", "second"):
            await mesh.new(title, under=east)
        taken = await mesh.do("ready", "idle", claim=True, waits=True)
        assert taken["title"] in {"first", "second"}
        await mesh.do("done", "idle", node=taken["id"])
        assert (await mesh.do("steal", "b"))["title"] in {"first", "second"}
        assert await mesh.do("steal", "c") is None
        rows = {region["region"]: region for region in await mesh.do("regions")}
        assert rows["eu"]["helped"] == {"us-east": 1}
        assert (rows["eu"]["running"], rows["eu"]["idle"]) == (1, 1)
    async with open_node(home, listen=LOOPBACK, mdns=False) as node:
        with pytest.raises(Precondition, match="in no region"):
            await SingleNode(Context(node, is_running=True)).do("steal")


async def wait_until_converged(nodes: Sequence[Node]) -> None:
    """Wait until all nodes have the same state hash."""
    await until(lambda: len({node.replica.state_hash() for node in nodes}) <= 1, within_s=120)


@pytest.mark.full
async def test_eu_helps_us_east_and_nobody_coordinates(tmp_path: Path) -> None:
    """Each region has 100 agents, and 50 extra tasks wait in one of them."""
    home = founded(tmp_path / "us-east")
    options: dict[str, Any] = {"listen": LOOPBACK, "mdns": False}
    async with AsyncExitStack() as stack:
        east = await stack.enter_async_context(open_node(home, region="us-east", **options))
        nodes = {"us-east": east}
        for region in ("us-west", "eu"):
            ticket = (await ticket_from(east)).encode()
            prepare_join(tmp_path / region, ticket, region, wall_ms())
            nodes[region] = await stack.enter_async_context(
                open_node(tmp_path / region, region=region, **options)
            )
        callers = {name: SingleNode(Context(node, is_running=True)) for name, node in nodes.items()}
        for region, count in (("us-east", AGENTS + 50), ("us-west", AGENTS)):
            swarm = await callers["us-east"].new(region, kind="swarm", set=[["region", region]])
            for number in range(count):
                await callers["us-east"].new(f"{region} {number}", under=swarm)
        await wait_until_converged([*nodes.values()])
        for caller in callers.values():
            async with trio.open_nursery() as nursery:
                for number in range(AGENTS):
                    ask = partial(caller.do, "ready", f"agent {number}", claim=True, waits=True)
                    nursery.start_soon(ask)
            await wait_until_converged([*nodes.values()])
        for caller in callers.values():
            rows = {region["region"]: region for region in await caller.do("regions")}
            running = {name: rows[name]["running"] for name in nodes}
            assert running == {"us-east": AGENTS, "us-west": AGENTS, "eu": 50}
            assert sum(row["ready"] for row in rows.values()) == 0
            assert len(await caller.do("agents")) == 2 * AGENTS + 50, "each task is held by one"
        assert nodes["eu"].beats.idle == AGENTS - 50


async def test_landed_work_is_credited_to_the_region_that_did_it(tmp_path: Path) -> None:
    options: dict[str, Any] = {"listen": LOOPBACK, "mdns": False}
    async with open_node(founded(tmp_path / "east"), region="us east", **options) as east:
        prepare_join(tmp_path / "eu", (await ticket_from(east)).encode(), "eu", wall_ms())
        async with open_node(tmp_path / "eu", region="eu", **options) as eu:
            home, abroad = (SingleNode(Context(node, is_running=True)) for node in (east, eu))
            for worker, lander in ((abroad, home), (home, abroad)):
                task = await home.new("Task", set=[["region", "us east"]])
                await wait_until_converged([east, eu])
                await worker.do("claim", "worker", node=task)
                await worker.do("change_begin", "worker", node=task, target="main")
                await worker.do("done", "worker", node=task, commit="c" * 40)
                await wait_until_converged([east, eu])
                await lander.do(
                    "landing_accept", "lander", node=task, branch="main", commit="d" * 40
                )
                await wait_until_converged([east, eu])
                helped = {row["region"]: row["helped"] for row in await home.do("regions")}
                assert (helped["eu"], helped["us east"]) == ({"us east": 1}, {})
