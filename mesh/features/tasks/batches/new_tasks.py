"""
Telling this node's idle jobs of new tasks before those are committed.

An event comes after the commit, so the claim would need a second one. A job that is woken inside
the creation's write window claims in the same commit.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager

from crdt.classes import define, field
from mesh.node.node import Node


@define(eq=False)
class NewTasks:
    """The waiting calls that want to join the write window of a creation."""

    _wakers: list[Callable[[], bool]] = field(factory=list)

    @contextmanager
    def calling(self, wake: Callable[[], bool]) -> Iterator[None]:
        """Within the block, call *wake* at a creation. It returns whether its call will join."""
        self._wakers.append(wake)
        try:
            yield
        finally:
            self._wakers.remove(wake)

    def announce(self, node: Node) -> None:
        """Wake one call, since the creator waits for its search. Do this last in `one_entry`."""
        if any(wake() for wake in self._wakers):
            node.extend_window()
