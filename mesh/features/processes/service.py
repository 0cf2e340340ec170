"""The supervision service, which resumes the previous run's processes at startup."""

from __future__ import annotations

from collections.abc import Callable, Sequence

import trio

from mesh.core.effects import Log
from mesh.core.errors import MeshError, Precondition
from mesh.node.node import Node
from mesh.node.polling import poll
from mesh.observe.processes import is_running
lazy from mesh.features.processes import launch
lazy from mesh.features.processes.spec import ACTIVE, FOLDER, ProcessSpec, State, read_all
lazy from mesh.features.processes.supervisor import POLL_S, ProcessSupervisor


def supervisor_of(node: Node) -> ProcessSupervisor:
    """Return the node's process supervisor. Raises Precondition if it has none."""
    supervisor = node.services.find(ProcessSupervisor)
    if supervisor is None:
        raise Precondition(
            "the node is not running, or is embedded without supervising processes",
            hint="start it with `mesh up`, or pass programs=True to `open_node`",
        )
    return supervisor


async def supervise(
    node: Node, allowed: Callable[[], Sequence[str]], user: Callable[[], str] = str
) -> None:
    """Supervise the processes of *node* until it stops, and then stop them."""
    (node.home.path / FOLDER).mkdir(mode=0o700, exist_ok=True)
    supervisor = None
    try:
        async with trio.open_nursery() as nursery:
            supervisor = ProcessSupervisor(node, nursery, allowed, user)
            for spec, state in read_all(node):
                _resume(supervisor, spec, state)
            node.services.add(supervisor)
            await poll(node, "processes", supervisor.publish, POLL_S, starts_now=True)
    finally:
        node.services.remove(ProcessSupervisor)
        if supervisor is not None:
            with trio.CancelScope(shield=True):
                await supervisor.publish()


def _resume(supervisor: ProcessSupervisor, spec: ProcessSpec, state: State) -> None:
    """Resume supervising a process from the state that the node's previous run saved."""
    node = supervisor.node
    previous = state.process
    if previous is None or not is_running(previous):
        # The node may have been killed between starting a process and recording it.
        state.process = launch.find_orphan(node, spec) if spec.is_ours else None
    if state.process is None and (
        not state.is_wanted or not spec.is_ours or spec.restart == "never"
    ):
        if state.status in ACTIVE:
            state.status = "stopped"
            state.reason = "it ended while the node was not running"
        state.is_wanted = False
        supervisor.remember(spec, state)
        return
    if previous is not None and state.process is not None:
        node.log(Log("info", "process.found", (("name", spec.name), ("pid", previous.pid))))
    state.status = "starting"
    try:
        supervised = supervisor.begin(spec, state)
    except MeshError as error:
        state.status = "failed"
        state.reason = error.message
        state.is_wanted = False
        supervisor.remember(spec, state)
        return
    if not state.is_wanted:
        # The node was killed while it was stopping this process.
        supervised.scope.cancel()
