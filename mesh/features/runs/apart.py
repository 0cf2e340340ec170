"""Telling a worker whether its node may lack other machines' claims."""

from __future__ import annotations

from typing import TypedDict

from mesh.features.budgets.budget_shares import is_near
from mesh.operations.args import WorkerApartArgs
from mesh.operations.context import Context
from mesh.replica.transient import current_members


class Apart(TypedDict):
    """Whether another member of the mesh is out of reach."""

    is_apart: bool


async def show(context: Context, _: WorkerApartArgs) -> Apart:
    node = context.node
    others = set(current_members(node.replica, node.peer_names())) - {node.node_key}
    return {"is_apart": not all(is_near(node, member) for member in others)}
