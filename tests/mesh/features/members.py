"""Nodes of one mesh in one process, and what is asked of them through the table of operations."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import trio
from attrs import define, evolve, field

from mesh.node.clock import wall_ms
from mesh.node.node import Node, open_node
from mesh.node.setup import init_mesh, prepare_join
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.operations.token_scope import tokens_of

LOOPBACK = (("127.0.0.1", 0),)
WAIT_S_MAX = 60


@define
class Member:
    """One node, and what its people and agents ask of it."""

    context: Context

    @property
    def node(self) -> Node:
        return self.context.node

    async def do(self, operation: str, /, session: str = "", **given: Any) -> Any:
        await self.node.settled()
        row = OPERATIONS[operation]
        return await perform(self.context, row, {"session": session or None, **given})

    async def new(self, title: str, **given: Any) -> str:
        return str((await self.do("create", title=title, **given))["id"])

    async def with_token(self, **options: Any) -> Member:
        """The same node, called with a new HTTP token."""
        secret = (await self.do("token_create", **options))["token"]
        token = tokens_of(self.node).find(secret, self.node.now().wall_ms)
        return Member(evolve(self.context, token=token))

    async def titles(self) -> set[str]:
        return {each["title"] for each in await self.do("list")}


@define
class Members:
    """A mesh that anna has founded; others come by her tickets."""

    folder: Path
    nursery: trio.Nursery
    anna: Member = field(init=False)
    running: dict[str, trio.CancelScope] = field(factory=dict)

    async def open(self, name: str) -> Member:
        """Start a node of a home that is there."""
        return Member(Context(await self.nursery.start(self._run, name), is_running=True))

    async def _run(self, name: str, *, task_status: trio.TaskStatus[Node]) -> None:
        # Each in a task of its own, so that they may end in any order.
        scope = self.running[name] = trio.CancelScope()
        with scope:
            async with open_node(self.folder / name, listen=LOOPBACK, mdns=False) as node:
                task_status.started(node)
                await trio.sleep_forever()
        self.running.pop(name)

    async def close(self, name: str) -> None:
        """Stop one of them."""
        self.running[name].cancel()
        await until(lambda: name not in self.running)

    async def join(self, name: str, by: Member | None = None, **invited: Any) -> Member:
        """A new member, which has the whole mesh."""
        ticket = (await (by or self.anna).do("invite", **invited))["ticket"]
        prepare_join(self.folder / name, ticket, name, wall_ms())
        made = await self.open(name)
        await self.agree(made, by or self.anna)
        return made

    async def agree(self, *members: Member) -> None:
        """Wait until all of them show the same."""
        for one in members:
            await one.node.seal()
        await until(lambda: len({one.node.replica.port.roots() for one in members}) == 1)


async def until(is_so: Callable[[], bool]) -> None:
    """Wait for a condition."""
    with trio.fail_after(WAIT_S_MAX):
        while not is_so():  # noqa: ASYNC110 - there is no event for every condition
            await trio.sleep(0.01)


@asynccontextmanager
async def mesh_of(folder: Path) -> AsyncIterator[Members]:
    async with trio.open_nursery() as nursery:
        made = Members(folder, nursery)
        init_mesh(folder / "anna", "acme", wall_ms(), node_name="anna")
        made.anna = await made.open("anna")
        yield made
        nursery.cancel_scope.cancel()
