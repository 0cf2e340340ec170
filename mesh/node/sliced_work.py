"""Runs the steps of a pruning between the node's batches."""

from __future__ import annotations

from collections.abc import Callable, Generator
from functools import partial
from time import perf_counter
from typing import Any, Final

import trio

from mesh.core.errors import Unavailable
from mesh.core.inputs import FetchKept, Wanted
from mesh.engine.engine import Engine
from mesh.node.driver import Driver
from mesh.replica.state.entry_store import EntryStore

#: How long the work runs before the node gets a turn. No shorter than a batch, so that the rewrite
#: gains on a busy node's log.
SLICE_S: Final = 0.05
#: The node's turns between two slices. A call takes about ten, and would wait a slice for each.
_TURNS_MAX: Final = 16


async def in_slices[T](
    driver: Driver[Engine],
    steps: Generator[Wanted | None, Any, T],
    *,
    entry_store: EntryStore | None = None,
    check: Callable[[], None] = lambda: None,
) -> T:
    """
    Run *steps* in slices, each on durable state, and fetch what they want from a peer.

    *check* runs before each slice. Raises Unavailable once the node no longer has *entry_store*,
    which is by default its current one.
    """
    entry_store = entry_store or driver.engine.replica.entry_store
    answer: object = None
    while True:
        await _give_way()
        await driver.readers.settled()
        if driver.engine.replica.entry_store is not entry_store:
            raise reloaded()
        check()
        until_s = perf_counter() + SLICE_S
        try:
            wanted = steps.send(answer)
            while wanted is None and perf_counter() < until_s:
                wanted = steps.send(None)
        except StopIteration as end:
            result: T = end.value
            return result
        answer = None if wanted is None else await driver.request(partial(FetchKept, wanted=wanted))


async def _give_way() -> None:
    """Let calls finish, but keep a busy node from slowing the work down further."""
    until_s = perf_counter() + SLICE_S / 2
    for _ in range(_TURNS_MAX):
        await trio.lowlevel.checkpoint()
        if perf_counter() >= until_s:
            return


def reloaded() -> Unavailable:
    return Unavailable(
        "the node's state or the mesh's keeper changed during the pruning, so nothing was removed",
        hint="try again",
    )
