"""What can be started now, and why the rest cannot."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from itertools import islice
from random import SystemRandom
from typing import Any, Final

import trio

from mesh.features.agents.claim_views import Caller, claim_view, in_words, is_silent
from mesh.features.query.listing import briefly, each_view
from mesh.operations.context import Context
from mesh.swarm.offers import Offers
from mesh.worknode.names import above
from mesh.worknode.resolve import resolve
from mesh.worknode.text import id_text
from mesh.worknode.view import Views

_TURN_VIEWS: Final = 50


def offers(context: Context, given: dict[str, Any]) -> Offers:
    """What the caller may take at this moment."""
    node, wanted = context.node, filter_of(context, given)
    random = SystemRandom()
    return Offers(node.beats, node.tasks, node.now(), random, wanted, node.distances())


def offered(context: Context, given: dict[str, Any]) -> Iterator[bytes]:
    """Tasks that the caller may take, the most urgent first; see `Offers.everywhere`."""
    return offers(context, given).everywhere()


def filter_of(context: Context, given: dict[str, Any]) -> Callable[[bytes], bool]:
    """Whether a task is below `under`, and asks for no skill but `skills`."""
    replica, backlog = context.node.replica, context.node.tasks
    under = resolve(replica, given["under"]) if given["under"] else None
    skills = None if given["skills"] is None else frozenset(_words(given["skills"]))

    def is_wanted(node: bytes) -> bool:
        row = backlog.row(node) if skills is not None else None
        if skills is not None and row is not None and not row.skills <= skills:
            return False
        return under is None or under in above(replica.store, node)

    return is_wanted


def _words(text: str) -> Iterator[str]:
    return (word.strip() for word in text.split(",") if word.strip())


async def list_ready(context: Context, given: dict[str, Any]) -> list[dict[str, Any]]:
    """Views of what is offered."""
    nodes = [(0, node) for node in islice(offered(context, given), given["limit"])]
    make = briefly(context) if context.is_short else Views.view
    return [view async for _, view in each_view(context, nodes, make=make)]


async def explain(context: Context, given: dict[str, Any]) -> list[dict[str, Any]]:
    """What is offered first, then all other open tasks, each with what it waits for."""
    backlog, now_ms = context.node.tasks, context.node.now().wall_ms
    free = list(offered(context, given))
    others = set(backlog.open()).difference(free)
    wanted = filter_of(context, given)
    rest = sorted(filter(wanted, others), key=backlog.urgency)
    found: list[dict[str, Any]] = []
    for node in [*free, *rest][: given["limit"]]:
        waits = None if len(found) < len(free) else backlog.waits(node, now_ms)
        found.append(
            {
                **context.view(node),
                "claim": claim_view(context, node, Caller.of(context, given)),
                "ready": waits is None,
                "why": None if waits is None else in_words(context.node.replica, waits),
                "waits_for": [] if waits is None else [id_text(other) for other in waits.on],
            }
        )
        await _give_way(context, len(found))
    return found


def count(context: Context, given: dict[str, Any]) -> dict[str, int]:
    """
    Tasks by what is to become of them.

    `later` are put off for a time, `waiting` for other tasks, `stuck` for a person.
    """
    backlog, now_ms = context.node.tasks, context.node.now().wall_ms
    found = dict.fromkeys(("ready", "claimed", "later", "waiting", "stuck"), 0)
    found["ready"] = sum(1 for _ in offered(context, given))
    for node in filter(filter_of(context, given), backlog.open()):
        row, waits = backlog.row(node), backlog.waits(node, now_ms)
        if row is not None and row.holder is not None:
            found["claimed"] += not is_silent(context, node)  # Else it is offered, and counted.
        elif waits is not None:
            found["later" if waits.may_claim else "waiting" if waits.on else "stuck"] += 1
    return found


async def _give_way(context: Context, count: int) -> None:
    if count % _TURN_VIEWS == 0:
        await trio.lowlevel.checkpoint()
        await context.node.settled()
