"""Detecting a released claim from a voter's log when that log is out of date."""

from __future__ import annotations

import pytest
from attrs import evolve

from capability import ops
from capability.keys import SeedSigner
from capability.ops import MODE_CONSENSUS, NS_SELF, NS_WORK, OP_CLAIM, Claim, Op
from capability.permit import Permit, Voters, statement
from mesh.consensus.holdings import ExclusiveClaim
from mesh.engine import vote_lookups
from mesh.worknode.state.record import PERMITS, VOTERS
from tests.mesh.replica.raw_writer import add, create, put, raw_writer
from tests.mesh.replica.scenario import Scenario

LOT = b"l" * 16


@pytest.mark.parametrize(("opened", "is_over"), [(5, False), (12, True)])
def test_claimant_of_a_seemingly_finished_task_may_have_seen_it_reopened(
    opened: int, is_over: bool
) -> None:
    stage, voter = Scenario(), SeedSigner(b"v" * 32)
    bob, carl = stage.bob, raw_writer(stage.mesh, "carl")
    creation = create(stage.top, own=(bob.author, 2))
    assert isinstance(creation.payload, ops.Create)
    creation = evolve(creation, payload=evolve(creation.payload, mode=MODE_CONSENSUS))
    task, group = creation.node, Voters(LOT, (voter.public,))
    entry = bob.data(
        creation,
        put(task, VOTERS[1], group.encode(), ns=NS_SELF),
        put(task, "status", "cancelled", ns=NS_WORK),
    )
    stamp = entry.header.hlc
    signed = voter.sign(statement(LOT, bob.author, b"", 1))
    permit = add(task, PERMITS[1], Permit(1, ((voter.public, signed),)).encode())
    permit = evolve(permit, payload=evolve(permit.payload, ns=NS_WORK))
    claimed = bob.data(permit, Op(OP_CLAIM, 0, task, (), Claim(1, 0)), hlc=stamp + 9)
    stage.node.receive([stage.root.grant(carl), entry, claimed])
    replica = stage.node.replica
    held = ExclusiveClaim(LOT, task, 1, bob.author, b"", 1)
    assert replica.store.task_state(task).claims and replica.store.task_state(task).holder is None
    assert not vote_lookups._is_over(replica, held)
    # This write arrives last, whether or not Bob had seen it.
    free = put(task, "status", "pending", ns=NS_WORK)
    stage.node.receive([carl.data(free, hlc=stamp + opened)])
    assert (replica.store.task_state(task).holder is None) == is_over
    assert vote_lookups._is_over(replica, held) == is_over
