"""Which tasks a worker of another machine may claim."""

from __future__ import annotations

from collections.abc import Mapping

from attrs import evolve

from capability.ids import NodeKey, WorknodeId
from capability.permissions import APPROVE, CLAIM
from mesh.core.sessions import Process
from mesh.core.workers import job_session
from mesh.features.access.rights import has_permission
from mesh.features.agents.assignment import assignees
from mesh.features.tasks.claiming.eligibility import Eligibility, TaskFilter
from mesh.features.tasks.steering.trust import Trust
from mesh.node.node import Node
from mesh.operations.context import Context
from mesh.worknode.syntax.fuzzy_match import searchable
from mesh.worknode.syntax.text import Json


class RemoteEligibility(Eligibility):
    """Which tasks a worker of the machine *author* may claim, going by its published filter."""

    def __init__(self, node: Node, author: NodeKey, row: Mapping[str, Json]) -> None:
        trust = (str(row["trust"]),) if row.get("trust") else ()
        context = Context(node, is_running=True, session=job_session(1, Process(0, "0"), ""))
        super().__init__(context, evolve(TaskFilter.of(row), trust=trust))
        self._author = author
        self._names = set(str(row.get("names")).split("\n"))
        self._grant_lasts = lambda _: True
        self._may_claim = lambda task: has_permission(
            node.replica, author, task, CLAIM, at_ms=node.now().wall_ms
        )
        if trust:
            self._trust = Trust.of(context, trust, owner=author)

    def _may_approve(self, task_id: WorknodeId) -> bool:
        node = self.context.node
        return has_permission(
            node.replica, self._author, task_id, APPROVE, at_ms=node.now().wall_ms
        )

    def _is_callers(self, task_id: WorknodeId) -> bool:
        names = map(searchable, assignees(self.context.node.replica, task_id))
        return not self._names.isdisjoint(names)
