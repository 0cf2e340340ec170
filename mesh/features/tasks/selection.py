"""Which task an agent takes: `mesh.swarm.offers`, for the caller of an operation."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from mesh.features.tasks.ready import offers
from mesh.operations.context import Context
from mesh.swarm.offers import Choice

Find = Callable[[Context, dict[str, Any]], Choice]


def is_elsewhere(context: Context, task: bytes) -> bool:
    """Whether *task* is to be done in another region than this node's."""
    home = context.node.beats.region
    return bool(home) and context.node.tasks.region(task) not in {"", home}


def best(context: Context, given: dict[str, Any]) -> Choice:
    """What the caller should do next."""
    node = context.node
    waited_ms = node.waiting.waited_ms(given["session"] or "", node.now().mono_ms)
    return offers(context, given).best(
        waited_ms=waited_ms, waits=bool(given.get("waits")), is_bound=bool(given["under"])
    )


def find_elsewhere(context: Context, given: dict[str, Any]) -> Choice:
    """A task of another region: of one that needs help, if there is one."""
    return offers(context, given).elsewhere()
