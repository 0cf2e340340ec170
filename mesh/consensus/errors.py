"""Consensus errors."""

from __future__ import annotations

from typing import ClassVar

from capability.ids import NodeKey
from mesh.core.errors import Unavailable


class NotLeader(Unavailable):
    """This node is not the leader, so nothing happened. `leader` is the presumed one."""

    code: ClassVar[str] = "not_leader"

    def __init__(self, leader: NodeKey | None) -> None:
        named = f"{leader.hex()} leads" if leader else "no leader is known"
        super().__init__(f"this node does not lead the voters: {named}")
        self.leader = leader
