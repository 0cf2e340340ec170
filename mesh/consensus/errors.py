"""Consensus errors."""

from __future__ import annotations

from typing import ClassVar

from capability.ids import NodeKey
from mesh.core.errors import Conflict, Unavailable


class NotLeader(Unavailable):
    """This node is not the Raft leader, so nothing was done. `leader` is the presumed leader."""

    code: ClassVar[str] = "not_leader"

    def __init__(self, leader: NodeKey | None) -> None:
        named = f"the leader is {leader.hex()}" if leader else "no leader is known"
        super().__init__(f"this node is not the leader of its Raft group: {named}")
        self.leader = leader


class HeldByAnother(Conflict):
    """The voters have given an exclusive task to an agent of the node `holder`."""

    def __init__(self, holder: NodeKey) -> None:
        super().__init__(
            "another agent has claimed the task",
            hint=(
                "take another task (mesh ready); if that agent's node is permanently gone: mesh "
                "voters recover TASK"
            ),
        )
        self.holder = holder
