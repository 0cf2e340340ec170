"""Counters that must keep their totals when a home's key is replaced."""

from __future__ import annotations

from capability.ids import root_worknode
from crdt.cells import COUNTER, CounterCell
from mesh.core.writes import Increment
from mesh.node.node import Node
from tests.crash.homes import converge, wait_until_member
from tests.waiting import until


async def count(node: Node, amount: int) -> None:
    await node.submit([Increment(root_worknode(node.mesh_id), 0, "spent", amount)])


def total(node: Node) -> int:
    cell = node.replica.store.cell(root_worknode(node.mesh_id), (0, "spent", COUNTER))
    return cell.total if isinstance(cell, CounterCell) else 0


async def wait_for_reissue(node: Node, *peers: Node) -> None:
    await wait_until_member(node)
    await until(
        lambda: not node.replica.reissue.is_active,
        "the work of the old key is reissued",
        within_s=30,
    )
    await converge(node, *peers)
