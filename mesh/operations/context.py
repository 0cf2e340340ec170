"""The context of one call: the node, the caller's identity, and how to report progress."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from functools import cache
from pkgutil import resolve_name
from typing import Any, Final

from capability.ids import NodeKey, WorknodeId
from crdt.classes import field, statically_frozen
from mesh.core.inputs import EVENTUAL
from mesh.core.writes import Write
from mesh.node.node import Node
from mesh.node.services import Services
from mesh.operations.attempt_scope import AttemptToken, is_memory
from mesh.operations.token_scope import is_within, outside_subtree_error
from mesh.operations.tokens import Token
from mesh.worknode.items.resolve import resolve
from mesh.worknode.items.view import Views, WorknodeSummary, WorknodeView
from mesh.worknode.syntax.text import id_bytes, id_text

#: Warnings of one call. Further ones are dropped.
WARNINGS_MAX: Final = 20
_GUARDS: Final[tuple[str, ...]] = (
    # These two refuse nothing, but may let other calls run. So the verdicts come after them.
    "mesh.features.reporting.finished.responses:check",
    "mesh.features.runs.agents_tasks:check",
    "mesh.operations.token_scope:check",
    "mesh.features.automation.ownership:check",
    "mesh.features.policy.protected_effects:check",
    "mesh.features.policy.runners:check",
    "mesh.features.policy.tenants:check",
    "mesh.features.splits.majority_setting:check",
    "mesh.features.policy.declarations:check",
    "mesh.features.policy.transitions:check",
    "mesh.features.policy.addresses:check",
    "mesh.features.policy.authorship:check",
    "mesh.features.policy.edits:check",
)


@cache
def _guards() -> list[Callable[[Context, Sequence[Write]], Awaitable[Sequence[Write]]]]:
    """
    Import and return the guards (policy checks on every write), in execution order.

    `Context.submit` passes every batch of writes through all guards. A guard raises to refuse the
    batch, or returns writes to add to it, such as an audit record. Guards are named by string, like
    handlers, because features are layered above operations.
    """
    return [resolve_name(name) for name in _GUARDS]


async def _discard(_: object) -> None:
    return


def _cannot_stop() -> None:
    raise AssertionError("only a running node can be stopped")


@statically_frozen(eq=False)
class Context:
    """
    Everything that a handler receives besides its arguments.

    Attributes:
        is_running: False if the node was opened for this one operation, without networking.
        emit: Sends the caller a progress report or an item of a stream.
        has_listener: Whether the caller receives what is emitted.
        stop: Asks the running node to stop.
        web: Starts the web UI if necessary and returns its URL; None if the node is not running.
        is_short: Whether the caller asked for summaries instead of whole Worknodes.
        session: The calling agent's session; empty for the node's default session.
        process: The process whose exit ends the session; empty if there is none.
        is_person: Whether the caller is a person at a terminal.
        is_from_run: Whether the caller has said that it is a task's handler.
        pid: The process at the other end of the socket; None if the call has come another way.
        is_below_run: Returns whether a process that is running a task has started the caller.
        operation: The name of the operation; empty for the node's own background work.
        outer_operation: The operation that called this one, such as `mcp`; usually empty.
        token: The caller's HTTP token; None for the machine's owner, who uses the socket.
        warnings: What `warn` has collected. Contexts derived with `evolve` share the list.
        is_unread: Whether the caller ignores the result, so that the handler need not build it.
    """

    node: Node
    is_running: bool
    emit: Callable[[Any], Awaitable[None]] = field(default=_discard)
    has_listener: bool = False
    stop: Callable[[], None] = field(default=_cannot_stop)
    web: Callable[[], Awaitable[str]] | None = None
    is_short: bool = False
    session: str = ""
    process: str = ""
    is_person: bool = False
    is_from_run: bool = False
    pid: int | None = None
    is_below_run: Callable[[], bool] = field(default=bool)
    operation: str = ""
    outer_operation: str = ""
    token: Token | None = None
    warnings: list[str] = field(factory=list)
    is_unread: bool = False

    @property
    def services(self) -> Services:
        return self.node.services

    def subtree(self, name: str | None) -> WorknodeId:
        """Return the item that *name* refers to, or the tree's root if it is empty."""
        replica = self.node.replica
        return resolve(replica, name) if name else replica.store.root

    def can_see(self, worknode_id: WorknodeId) -> bool:
        """Whether the caller may read an item. Only an API token for one subtree limits that."""
        root = id_bytes(self.token.under) if self.token and self.token.under else None
        if root is None or is_within(self.node.replica.store, worknode_id, root):
            return True
        store = self.node.replica.store
        return isinstance(self.token, AttemptToken) and is_memory(store, worknode_id)

    def warn(self, text: str) -> None:
        """Add a warning that is sent to the caller together with the call's successful result."""
        if text not in self.warnings and len(self.warnings) < WARNINGS_MAX:
            self.warnings.append(text)

    async def submit(self, writes: Sequence[Write], *, level: str = EVENTUAL) -> None:
        """Commit *writes* as the caller, atomically and durably, unless a policy check refuses."""
        extra: list[Write] = []
        for guard in _guards():
            extra += await guard(self, writes)
        await self.node.submit([*writes, *extra], session=self.session, level=level)

    def views(self) -> Views:
        """Return a builder of items' JSON views. It goes stale across an await."""
        node = self.node
        now_ms = self.node.now().wall_ms
        return Views(
            node.replica,
            label=self.labels(),
            stage_of=lambda worknode_id: node.tasks.stage(worknode_id, now_ms),
        )

    def view(self, worknode_id: WorknodeId) -> WorknodeView:
        """Return the full JSON document of an item."""
        return self.views().view(worknode_id)

    def response(self, worknode_id: WorknodeId, views: Views | None = None) -> WorknodeSummary:
        """Return an item as JSON: a summary or all of it, as the caller asked."""
        if self.token is not None and not self.can_see(worknode_id):
            raise outside_subtree_error(self.token, id_text(worknode_id))
        views = views or self.views()
        return views.brief(worknode_id) if self.is_short else views.view(worknode_id)

    def labels(self) -> Callable[[NodeKey], str]:
        """
        Return a function that maps a node's key to its display name.

        The name comes from the node's membership grant, or else is the one that it announced.
        """
        node = self.node
        announced: dict[NodeKey, str] = {}

        def label(author: NodeKey) -> str:
            if name := node.replica.label(author):
                return name
            if author == node.node_key:
                return node.name
            # Listing the peers costs more than most calls, so do it only when a name is missing.
            if not announced:
                announced.update(node.peer_names())
            return announced.get(author, "")

        return label
