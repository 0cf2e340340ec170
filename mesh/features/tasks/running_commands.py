"""
The commands that this node's workers are running, and the streams that tell them of a lost claim.

A stream sleeps until its task or an ancestor has changed, or has a new message.
The claim reaper's pass compares the changed items with the streams, so a running job causes no work
of its own.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from itertools import chain

import trio

from capability.ids import WorknodeId
from crdt.classes import define, field
from mesh.worknode.store import Store
from mesh.worknode.task_messages import task_messages


@define(eq=False)
class RunningCommand:
    """
    One worker's stream about its claim on *task*.

    Attributes:
        depends_on: The items whose change can end the claim.
        is_finished: The worker has reported that the command has exited.
    """

    task: WorknodeId
    depends_on: frozenset[WorknodeId] = frozenset()
    wake: trio.Event = field(factory=trio.Event)
    is_finished: bool = False


@define(eq=False)
class RunningCommands:
    """The open streams of one node, by task. Its workers are not offered these tasks."""

    by_task: dict[WorknodeId, list[RunningCommand]] = field(factory=dict)
    _changed: set[WorknodeId] = field(factory=set)

    @contextmanager
    def track(self, task: WorknodeId) -> Iterator[RunningCommand]:
        command = RunningCommand(task)
        self.by_task.setdefault(task, []).append(command)
        try:
            yield command
        finally:
            self._forget(command)

    def finish(self, task: WorknodeId) -> None:
        """End the streams about *task*, whose command has exited."""
        for command in self.by_task.pop(task, ()):
            command.is_finished = True
            command.wake.set()

    def _forget(self, command: RunningCommand) -> None:
        if not command.is_finished:
            self.by_task[command.task].remove(command)
            if not self.by_task[command.task]:
                del self.by_task[command.task]

    def wake_changed(self, store: Store) -> None:
        """Wake the streams whose items have changed. Cost: O(streams), or O(1) without a change."""
        is_rebuilt = not store.feeds(self._changed)
        if is_rebuilt:
            self._changed = store.follow()
        elif not self._changed:
            return
        for commands in self.by_task.values():
            for command in commands:
                messages = (task_messages(store, item) for item in command.depends_on)
                items = chain(command.depends_on, *messages)
                if is_rebuilt or not self._changed.isdisjoint(items):
                    command.wake.set()
        self._changed.clear()
