"""A referral gets the decision of the peer that was asked, or else a no."""

from mesh.core.effects import Reply, Send
from mesh.core.inputs import AwaitReferral, Decided, Now, Refer
from mesh.core.ports import Peer
from mesh.swarm.referrals import (
    DECISION_MS_MAX,
    WAITING_MAX,
    Case,
    Decision,
    Purpose,
    Referral,
    Referrals,
    Verdict,
)

READER, OTHER = b"r" * 32, b"o" * 32
TASKS = (b"t" * 16,)
START = Now(0, 0)
REFERRAL = Referral(1, Purpose.CLAIM, reserves=False, tasks=TASKS)
YES = Decision(1, (Verdict.YES,))


def linked():
    machine = Referrals(lambda message: message)
    for link, key in enumerate((READER, OTHER)):
        machine.ready(link, Peer(key, (), ""), START)
    return machine


def refer(machine):
    return machine.local(Refer(7, READER, Purpose.CLAIM, False, TASKS), START)


def test_only_a_whole_decision_of_the_asked_peer_counts():
    machine = linked()
    assert refer(machine) == [Send(0, REFERRAL)]
    assert machine.handle(1, YES, START) == []
    assert machine.handle(0, Decision(1, (Verdict.YES,) * 2), START) == []
    assert machine.handle(0, YES, START) == [Reply(7, YES)]
    assert (machine.handle(0, YES, START), machine.deadline) == ([], None)


def test_silence_and_a_lost_link_mean_no():
    machine = linked()
    refer(machine)
    assert machine.tick(Now(DECISION_MS_MAX - 1, DECISION_MS_MAX - 1)) == []
    assert machine.tick(Now(DECISION_MS_MAX, DECISION_MS_MAX)) == [Reply(7)]
    assert machine.handle(0, YES, START) == []

    refer(machine)
    machine.closed(0)
    assert (machine.tick(START), refer(machine)) == ([Reply(7)], [Reply(7)])


def test_a_reader_keeps_a_limited_number_of_referrals_for_its_policy():
    machine = linked()
    for _ in range(WAITING_MAX + 1):
        assert machine.handle(1, REFERRAL, START) == []
    taken = [machine.local(AwaitReferral(3), START) for _ in range(WAITING_MAX + 1)]

    assert taken == [[Reply(3, Case(1, OTHER, REFERRAL))]] * WAITING_MAX + [[]]
    assert machine.local(Decided(1, 1, (Verdict.YES,), ()), START) == [Send(1, YES)]
