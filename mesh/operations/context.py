"""What a handler of an operation is given besides its arguments."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Any

from crdt.classes import define, field
from mesh.node.node import Node
from mesh.worknode.view import Views


async def _tell_nobody(_: object) -> None:
    return


def _cannot_stop() -> None:
    raise AssertionError("only a running node can be stopped")


@define(eq=False)
class Context:
    """
    One call.

    Attributes:
        is_running: Whether the node is up, or was only opened for this one operation.
        tell: Says something on the way: progress, or an item of a stream.
        is_heard: Whether somebody listens to what is told.
        stop: Asks the running node to stop.
        web: Opens the page's door if need be, and says where it is; None if the node is not up.
        is_short: Whether what a Worknode is called is all that the caller wants of it.
    """

    node: Node
    is_running: bool
    tell: Callable[[Any], Awaitable[None]] = field(default=_tell_nobody)
    is_heard: bool = False
    stop: Callable[[], None] = field(default=_cannot_stop)
    web: Callable[[], Awaitable[str]] | None = None
    is_short: bool = False

    def view(self, node: bytes) -> Any:
        """One Worknode as a JSON document."""
        # The replica is asked for anew: it is replaced when a commit fails.
        views = Views(self.node.replica, label=self.labels())
        return views.brief(node) if self.is_short else views.view(node)

    def labels(self) -> Callable[[bytes], str]:
        """Names of authors: this node's own, those of grants, else what peers call themselves."""
        node = self.node
        known = {**node.peer_names(), node.node_key: node.name}

        def label(author: bytes) -> str:
            return node.replica.label(author) or known.get(author, "")

        return label
