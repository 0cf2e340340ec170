"""The keeper of a running node: it takes up what the last run has left, and lasts as long."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import trio

from mesh.core.effects import Log
from mesh.core.errors import MeshError, Precondition
from mesh.features.processes import launch
from mesh.features.processes.spec import FOLDER, THERE, Plan, State, read_all
from mesh.features.processes.supervisor import LOOK_S, Keeper
from mesh.node.node import Node
from mesh.observe.processes import lives


def keeper_of(node: Node) -> Keeper:
    """Raises Precondition if nobody looks after processes there."""
    found = node.services.find(Keeper)
    if found is None:
        raise Precondition(
            "the node is not running, so it looks after nothing", hint="start it: mesh up"
        )
    return found


async def supervise(node: Node, allowed: Callable[[], Sequence[str]]) -> None:
    """Look after the processes of *node* until it stops, which ends them."""
    (node.home.path / FOLDER).mkdir(mode=0o700, exist_ok=True)
    keeper = None
    try:
        async with trio.open_nursery() as nursery:
            keeper = Keeper(node, nursery, allowed)
            for plan, state in read_all(node):
                _take_up(keeper, plan, state)
            node.services.add(keeper)
            while True:
                await keeper.tell()
                await trio.sleep(LOOK_S)
    finally:
        node.services.remove(Keeper)
        if keeper is not None:
            with trio.CancelScope(shield=True):
                await keeper.tell()


def _take_up(keeper: Keeper, plan: Plan, state: State) -> None:
    """Go on with one process as the last run of the node has left it."""
    node, known = keeper.node, state.process
    if known is None or not lives(known):
        # The node may have been killed between the start of a process and its note.
        state.process = launch.orphan(node, plan) if plan.is_ours else None
    if state.process is None and (
        not state.is_wanted or not plan.is_ours or plan.restart == "never"
    ):
        if state.status in THERE:
            state.status, state.reason = "stopped", "it ended while the node did not run"
        state.is_wanted = False
        keeper.remember(plan, state)
        return
    if known is not None and state.process is not None:
        node.log(Log("info", "process.found", (("name", plan.name), ("pid", known.pid))))
    state.status = "starting"
    try:
        kept = keeper.begin(plan, state)
    except MeshError as error:
        state.status, state.reason, state.is_wanted = "failed", error.message, False
        keeper.remember(plan, state)
        return
    if not state.is_wanted:
        # The node was killed while it stopped this one.
        kept.scope.cancel()
