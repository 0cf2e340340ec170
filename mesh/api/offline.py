"""Operations on a stopped node's home, without any networking."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

import trio

from mesh.features.index.service import index_of
from mesh.features.runs.claim_reaper import release_dead_claims
from mesh.features.tasks.finishing.reconciler import reconcile
from mesh.node.node import open_node
from mesh.operations.context import Context
from mesh.operations.dispatch import OPERATIONS
from mesh.operations.dispatch import perform as perform_operation


def perform(
    home: Path,
    name: str,
    arguments: Mapping[str, Any],
    *,
    on_item: Callable[[Any], None] | None = None,
    on_warning: Callable[[str], None] | None = None,
) -> Any:
    """
    Perform one API operation directly on a stopped node's *home*.

    Nothing is sent to peers.

    Raises:
        MeshError: The operation failed, or the directory cannot be opened.
    """

    async def emit(item: Any) -> None:
        if on_item is not None:
            on_item(item)
        await trio.lowlevel.checkpoint()

    async def work() -> Any:
        async with open_node(home, listen=(), mdns=False, is_offline=True) as node:
            context = Context(node, is_running=False, emit=emit, has_listener=on_item is not None)
            index_of(node)  # Resolving an item's path needs the index.
            operation = OPERATIONS[name]
            if operation.acts:
                await release_dead_claims(node)
            result = await perform_operation(context, operation, arguments)
            if operation.acts:
                await reconcile(node)
            if on_warning is not None:
                for warning in context.warnings:
                    on_warning(warning)
            return result

    return trio.run(work)
