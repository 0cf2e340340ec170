"""Helpers that deliver a set of entries to a replica, and check what replicas must agree on."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random

from capability.entry import Entry
from capability.keys import SeedSigner
from capability.verdict import Verdict
from tests.capability.oracle import Proof
from tests.mesh.replica.histories import History
from tests.mesh.replica.oracle import Oracle, state_of
from tests.mesh.replica.world import Mesh, Node, node_of, seed


def observer(mesh: Mesh) -> Node:
    """Return a replica whose key is not a member's, so that it only receives."""
    return node_of(mesh, SeedSigner(seed("observer")))


def deliver(node: Node, entries: Sequence[Entry], proofs: Sequence[Proof], random: Random) -> None:
    """Deliver shuffled, duplicated and in batches of any size, until nothing changes."""
    before = None
    while before != (before := observable_state(node)):
        waiting: list[Entry | Proof] = [*entries, *proofs]
        waiting += random.choices(waiting, k=len(waiting) // 4)
        random.shuffle(waiting)
        while waiting:
            size = random.choice((1, 1, 2, 7, 40))
            batch, waiting = waiting[:size], waiting[size:]
            effects = []
            encoded = [item.encode() for item in batch if isinstance(item, Entry)]
            _, new_effects, violation = node.replica.receive(encoded, node.now)
            assert not violation, violation
            effects += new_effects
            for item in batch:
                if not isinstance(item, Entry):
                    _, new_effects, violation = node.replica.receive_proof(*item, node.now)
                    assert not violation, violation
                    effects += new_effects
            node.run(effects)


def observable_state(node: Node) -> tuple[object, ...]:
    """Return everything on which replicas with the same entries must agree."""
    replica = node.replica
    table = replica.table
    verdicts = {table.ids[n]: table.verdicts[n] for n in range(1, table.last + 1)}
    rows = {
        (row.author, row.lane): (row.seq, row.head, row.proof)
        for lane in (0, 1)
        for row in replica.port.rows(lane)
    }
    waiting = replica.counts()["undecided"]
    parked = {table.ids[n] for n in table.parked}
    return (
        verdicts,
        rows,
        replica.port.roots(),
        parked,
        waiting,
        state_of(replica),
        replica.state_hash(),
    )


def oracle_of(history: History, node: Node) -> Oracle:
    return Oracle(history.mesh.id, history.entries, history.proofs, node.now.wall_ms)


def check_against(oracle: Oracle, node: Node) -> None:
    """Check that the replica matches the oracle for every required entry."""
    verdicts, rows, _, parked, _, state, state_hash = observable_state(node)
    result = oracle.result
    counted = {entry_id for entry_id, verdict in verdicts.items() if verdict == Verdict.COUNTS}
    assert result.required <= verdicts.keys() <= result.held
    assert counted == result.counted
    assert rows == result.rows
    assert parked == {i for i in verdicts if oracle.parked(oracle.entries[i])}
    assert state == oracle.state()
    assert state_hash == oracle.state_hash()
