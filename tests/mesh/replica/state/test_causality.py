"""Causal order of entries, checked against vector clocks."""

from __future__ import annotations

import random

import pytest

from capability.keys import SeedSigner
from mesh.core.writes import SetRegister
from mesh.replica.state.causality import has_seen
from tests.mesh.replica.world import Node, admit, new_mesh, node_of, seed


def three_nodes() -> list[Node]:
    mesh = new_mesh()
    signers = [mesh.root, *(SeedSigner(seed(name)) for name in ("b", "c"))]
    for signer in signers[1:]:
        admit(mesh, signer.public)
    nodes = [node_of(mesh, signer, mesh.grants) for signer in signers]
    nodes[0].reload()  # Its own grants came from outside.
    return nodes


@pytest.mark.parametrize("run", range(20))
def test_order_matches_vector_clocks(run: int) -> None:
    rng, nodes = random.Random(run), three_nodes()
    clocks: dict[bytes, tuple[int, ...]] = {}
    seen = [[0, 0, 0] for _ in nodes]
    for _ in range(24):
        at = rng.randrange(3)
        nodes[at].tick(rng.randrange(1, 50))
        if rng.random() < 0.5:
            root = nodes[at].replica.store.root
            nodes[at].write(SetRegister(root, 0, "x", rng.random() < 0.5))
            seen[at][at] += 1
            clocks[nodes[at].log()[-1].id] = tuple(seen[at])
        else:
            other = rng.randrange(3)
            nodes[at].receive(nodes[other].log())
            seen[at] = [max(pair) for pair in zip(seen[at], seen[other], strict=True)]
    nodes[0].receive([entry for node in nodes[1:] for entry in node.log()])
    entry_store = nodes[0].replica.entry_store
    for first, clock in clocks.items():
        for second, other in clocks.items():
            is_before = all(a <= b for a, b in zip(clock, other, strict=True))
            numbers = entry_store.table.number[second], entry_store.table.number[first]
            assert has_seen(entry_store, *numbers) == is_before
