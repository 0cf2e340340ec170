"""The members that this node refuses for their version, and those that refuse this node."""

from __future__ import annotations

from collections.abc import Iterator

from mesh.features.monitoring.alerts import Problem
from mesh.node.node import Node


def version_problems(node: Node) -> Iterator[Problem]:
    """Yield a problem for each member that works apart because a version is too old."""
    for refusal in node.version_refusals():
        name = node.replica.label(refusal.member) or node.peer_names().get(refusal.member, "")
        if refusal.is_own:
            found = f"{name} is refused for its version, and may repeat this mesh's open tasks"
        else:
            found = f"{name} refuses this node's version, so open tasks may run on both sides"
        yield Problem(refusal.member.hex(), found, refusal.text)
