"""The condition for a grant of the role `runner`, which shuts older nodes out of the mesh."""

from __future__ import annotations

from typing import TYPE_CHECKING

from mesh.core.errors import Precondition
from mesh.core.version import OLDEST_WITH_RUNNERS, release_of

if TYPE_CHECKING:
    from mesh.node.node import Node


def require_peers_that_know_runners(node: Node) -> None:
    """Raise if a linked peer would be shut out. An absent one is told when it connects."""
    old = [it for it in node.hellos().values() if release_of(it.version) < OLDEST_WITH_RUNNERS]
    if old:
        raise Precondition(
            "the role runner needs {}.{}.0 or later on every member, ".format(*OLDEST_WITH_RUNNERS)
            + f"and {old[0].name} runs {old[0].version}",
            hint="upgrade the members that `mesh upgrade --check` lists, or use --role worker",
        )
