"""No permit is used for a task that the leader or the claimant knows to be closed or held."""

import pytest
from attrs import evolve

from mesh.core.errors import Conflict, Unavailable
from tests.mesh.consensus.voters import Cluster


def awake_voters():
    cluster = Cluster.of(5)
    voters = cluster.voters(0, 1, 2)
    cluster.timed_request(3, voters, b"m" * 16)
    return cluster, voters


def let_know(cluster, number, **lookups):
    voting = cluster.nodes[number].voting
    voting.log = evolve(voting.log, **lookups)
    for group in voting.groups.values():
        group.log = voting.log


def reply_to(cluster, number, voters):
    request = cluster.request(number, voters)
    cluster.run(1_000)
    return cluster.nodes[number].replies[request]


def test_leader_grants_a_closed_task_only_once_it_has_seen_the_reopening():
    cluster, voters = awake_voters()
    leader = cluster.leader(voters)
    let_know(cluster, leader, is_closed=lambda *_: True)
    assert isinstance(reply_to(cluster, 3, voters).error, Unavailable)
    request = cluster.request(4, voters)
    cluster.run(300)
    let_know(cluster, leader, is_closed=lambda *_: False)
    cluster.run(300)
    assert isinstance(cluster.nodes[4].replies[request].value, bytes)


@pytest.mark.parametrize("lookup", ["is_closed", "is_held_elsewhere"])
def test_claimant_that_knows_better_withdraws_and_so_frees_the_task(lookup):
    cluster, voters = awake_voters()
    let_know(cluster, 3, **{lookup: lambda *_: True})
    assert isinstance(reply_to(cluster, 3, voters).error, Conflict)
    assert not cluster.nodes[3].voting.requests
    assert isinstance(reply_to(cluster, 4, voters).value, bytes)
