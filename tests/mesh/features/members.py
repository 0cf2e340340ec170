"""Several nodes of one mesh in one process, called through the operation registry."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import trio
from attrs import define, evolve, field

from mesh.api.http.token_handlers import BROWSER_TOKEN_MS
from mesh.node.clock import wall_ms
from mesh.node.node import Node, open_node
from mesh.node.setup import init_mesh, prepare_join
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.operations.token_scope import tokens_of
from mesh.operations.tokens import PAGE_PREFIX, browser_name
from tests.waiting import until

LOOPBACK = (("127.0.0.1", 0),)
WAIT_S_MAX = 60


@define
class Member:
    """One node, with helpers that perform operations on it."""

    context: Context

    @property
    def node(self) -> Node:
        return self.context.node

    async def do(self, operation: str, /, session: str = "", **args: Any) -> Any:
        await self.node.settled()
        spec = OPERATIONS[operation]
        return await perform(self.context, spec, {"session": session or None, **args})

    async def new(self, title: str, **args: Any) -> str:
        return str((await self.do("create", title=title, **args))["id"])

    async def with_token(self, **options: Any) -> Member:
        """Return the same node, called with a new HTTP token."""
        secret = (await self.do("token_create", **options))["token"]
        token = tokens_of(self.node).find(secret, self.node.now().wall_ms)
        return Member(evolve(self.context, token=token))

    async def titles(self) -> set[str]:
        return {task["title"] for task in await self.do("list")}


def browser_secret(node: Node, session: str) -> str:
    """Return the secret of a token such as the web UI gives to a browser."""
    now_ms = node.now().wall_ms
    lifetime = {"now_ms": now_ms, "expires_ms": now_ms + BROWSER_TOKEN_MS}
    name = browser_name(PAGE_PREFIX)
    return tokens_of(node).create(name, session=session, may=("work",), **lifetime)[0]


@define
class Members:
    """A mesh founded by anna, which other members join with her tickets."""

    folder: Path
    nursery: trio.Nursery
    anna: Member = field(init=False)
    running: dict[str, trio.CancelScope] = field(factory=dict)

    async def open(self, name: str) -> Member:
        """Start the node of an existing home."""
        return Member(Context(await self.nursery.start(self._run, name), is_running=True))

    async def _run(self, name: str, *, task_status: trio.TaskStatus[Node]) -> None:
        # Each node runs in its own task, so that they can stop in any order.
        scope = self.running[name] = trio.CancelScope()
        with scope:
            async with open_node(self.folder / name, listen=LOOPBACK, mdns=False) as node:
                task_status.started(node)
                await trio.sleep_forever()
        self.running.pop(name)

    async def close(self, name: str) -> None:
        """Stop a node."""
        self.running[name].cancel()
        await until(lambda: name not in self.running)

    async def join(self, name: str, by: Member | None = None, **invite_options: Any) -> Member:
        """Add a member, and wait until it has the whole mesh."""
        ticket = (await (by or self.anna).do("invite", **invite_options))["ticket"]
        prepare_join(self.folder / name, ticket, name, wall_ms())
        member = await self.open(name)
        await self.agree(member, by or self.anna)
        return member

    async def agree(self, *members: Member) -> None:
        """Wait until the logs of all *members* are identical."""
        for member in members:
            await member.node.seal()
        await until(lambda: len({member.node.replica.port.roots() for member in members}) == 1)


@asynccontextmanager
async def mesh_of(folder: Path) -> AsyncIterator[Members]:
    async with trio.open_nursery() as nursery:
        members = Members(folder, nursery)
        init_mesh(folder / "anna", "acme", wall_ms(), node_name="anna")
        members.anna = await members.open("anna")
        yield members
        nursery.cancel_scope.cancel()
