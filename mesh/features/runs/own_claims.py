"""An index of this node's claims, so that the reaper reads only those that it may have to end."""

from __future__ import annotations

from collections import defaultdict

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.core.sessions import Process
from mesh.features.agents.registry import agent_of, local_agent
from mesh.node.node import Node
from mesh.observe.processes import is_running
from mesh.operations.timeslice import TimeSlices
from mesh.worknode.lookup.names import is_archived
from mesh.worknode.state.change_feed import ChangeFeed
from mesh.worknode.state.task_state import Step


@define(eq=False)
class ClaimWatch:
    """This node's claims by the process that holds them, and those with a time limit."""

    _feed: ChangeFeed = field(factory=ChangeFeed)
    #: The agent and its process, for each claimed task.
    _holders: dict[WorknodeId, tuple[WorknodeId, Process | None]] = field(factory=dict)
    #: The claimed tasks of each agent and of each process.
    _tasks: defaultdict[WorknodeId | Process, set[WorknodeId]] = field(
        factory=lambda: defaultdict(set)
    )
    _processes: set[Process] = field(factory=set)
    _limited: set[WorknodeId] = field(factory=set)

    async def suspects(self, node: Node) -> dict[WorknodeId, Step]:
        """
        Return the claims on unarchived tasks that have a time limit or whose process has exited.

        Cost: O(changed items + processes + the result).
        """
        if self._feed.attach(node.replica.store):
            node.tasks.refresh()
            self._feed.changed.update(self._holders, node.tasks.claims.tasks([node.node_key]))
        slices = TimeSlices(node)
        for item in list(self._feed.changed):
            for task in (item, *self._tasks.get(item, ())):
                self._update(node, task)
            self._feed.changed.discard(item)
            await slices.next()
        await node.settled()
        tasks = set(self._limited)
        for process in self._processes:
            if not is_running(process):
                tasks |= self._tasks[process]
        return {
            task: claim
            for task in sorted(tasks)
            if (claim := _own_claim(node, task)) and not is_archived(node.replica.store, task)
        }

    def _update(self, node: Node, task: WorknodeId) -> None:
        self._limited.discard(task)
        for key in self._holders.pop(task, ()):
            if key is not None:
                self._tasks[key].discard(task)
                if not self._tasks[key]:
                    del self._tasks[key]
                    self._processes.discard(key)
        if (claim := _own_claim(node, task)) is None:
            return
        agent = agent_of(node.replica, node.node_key, claim.session)
        process = local_agent(node, claim.session).process
        self._holders[task] = agent, process
        self._tasks[agent].add(task)
        if process is not None:
            self._tasks[process].add(task)
            self._processes.add(process)
        if (row := node.tasks.row(task)) is not None and row.has_time_limit:
            self._limited.add(task)


def _own_claim(node: Node, task: WorknodeId) -> Step | None:
    node.tasks.refresh()
    return node.tasks.claims.get(node.node_key, task)
