"""A node embedded in a trio program, with the same methods as a connected session."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial, wraps
from typing import TYPE_CHECKING, Any, ParamSpec

from capability.errors import CapabilityError
from crdt.classes import frozen
from mesh.api.background import run_with_restart
from mesh.api.sdk.errors import log_warning
from mesh.api.sdk.helpers import BackgroundTasks
from mesh.api.sdk.session import Caller, Session, SessionState
from mesh.core.errors import NotFound, Precondition, UsageError
from mesh.features.events.watch import EventStream
from mesh.features.index.service import keep_indexed
from mesh.features.tasks.claim_reaper import release_dead_claims
from mesh.node import node as plain
from mesh.operations.args import WatchArgs
from mesh.operations.arguments import check
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS, perform
from mesh.operations.envelope import as_mesh_error

if TYPE_CHECKING:
    from anyio.abc import TaskGroup

    from mesh.node.parts import Parts

_Options = ParamSpec("_Options")


class Node(plain.Node, Session):
    """A mesh node that runs in this process and has the SDK's methods; see `open_node`."""

    def __init__(self, parts: Parts, group: TaskGroup) -> None:
        plain.Node.__init__(self, parts)
        self.caller = Caller.of("")
        self.state = SessionState(self, group)
        self._has_reaped = False

    async def perform(self, operation: str, arguments: dict[str, Any]) -> Any:
        spec = OPERATIONS.get(operation)
        if spec is None:
            raise NotFound(
                f"there is no operation named {operation!r:.60}",
                hint="docs/reference/cli.md lists the operations",
            )
        if spec.is_stream:
            raise UsageError(
                f"the operation {operation} is an endless stream, so it has no result to return",
                hint="iterate over `events()` instead",
            )
        if spec.acts and not self._has_reaped:
            self._has_reaped = True
            await self.settled()
            await release_dead_claims(self)
        context = self._context()
        try:
            result = await perform(context, spec, arguments)
        except CapabilityError as error:
            raise as_mesh_error(error) from error
        for warning in context.warnings:
            log_warning(warning)
        return result

    async def follow(self, arguments: dict[str, Any]) -> EmbeddedEvents:
        checked = check(OPERATIONS["watch"].arguments, arguments)
        args = WatchArgs(
            node=checked["node"],
            cursor=checked["cursor"],
            types=checked["types"],
            limit=checked["limit"],
            outside=checked["outside"],
            marks=checked["marks"],
        )
        return EmbeddedEvents(EventStream.begin(self._context(), args))

    def _context(self) -> Context:
        return Context(self, is_running=True, stop=_refuse_to_stop)


@frozen(eq=False)
class EmbeddedEvents:
    """The event stream of a node that runs in this process."""

    stream: EventStream

    async def next(self) -> dict[str, Any]:
        return dict(await self.stream.next())

    async def aclose(self) -> None:
        self.stream.close()


def _refuse_to_stop() -> None:
    raise Precondition(
        "this node runs inside a Python program, so it cannot be stopped by a command",
        hint="exit the `open_node` block to stop it",
    )


def _with_interface(
    open_plain: Callable[_Options, AbstractAsyncContextManager[plain.Node]],
) -> Callable[_Options, AbstractAsyncContextManager[Node]]:
    @wraps(open_plain)
    @asynccontextmanager
    async def open_node(*args: _Options.args, **options: _Options.kwargs) -> AsyncIterator[Node]:
        async with open_plain(*args, **options) as running:
            background = BackgroundTasks()
            node = Node(running._parts, background.group)  # noqa: SLF001 - it is the same node
            running.services.on_close(node.services.close)
            try:
                async with background:
                    indexing = partial(keep_indexed, node, only_if_used=True)
                    background.group.start_soon(run_with_restart, node, "index", indexing)
                    yield node
            finally:
                await node.leave()

    return open_node


open_node = _with_interface(plain.open_node)
