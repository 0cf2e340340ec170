"""The condition for a step that shuts older nodes out of the mesh."""

from __future__ import annotations

from typing import TYPE_CHECKING

from mesh.core.errors import Precondition
from mesh.core.version import release_of

if TYPE_CHECKING:
    from mesh.node.node import Node


def require_peers(node: Node, oldest: tuple[int, int], feature: str, otherwise: str) -> None:
    """Raise if a linked peer would be shut out. An absent one is told when it connects."""
    if old := [it for it in node.hellos().values() if release_of(it.version) < oldest]:
        raise Precondition(
            f"{feature} needs {oldest[0]}.{oldest[1]}.0 or later on every member, "
            f"and {old[0].name} runs {old[0].version}",
            hint=f"upgrade the members that `mesh upgrade --check` lists, or use {otherwise}",
        )
