"""Known attacks on revocation, one test each.

Each attack uses correctly signed and chained entries, as an attacker would. The outcome for every
member is read from ledgers that have received all entries.
"""

from __future__ import annotations

from random import Random

import pytest

from capability import permissions
from capability.entry import LANE_DATA, Entry
from capability.lane import Placement
from capability.ledger import Change, Ledger
from capability.verdict import Reason
from capability.verifier import ED25519, Verifier
from tests.capability.story import COUNTS, Log, Mesh, deliver, judged, void
from tests.mesh.replica.raw_writer import put, raw_writer
from tests.mesh.replica.scenario import Scenario

LATER_MS = 1_000


@pytest.fixture
def mesh() -> Mesh:
    return Mesh()


def admit_members(mesh: Mesh, *names: str, by: Log | None = None) -> list[Log]:
    """Admit members with these names and all permissions."""
    logs = [mesh.log(name) for name in names]
    for log in logs:
        (by or mesh.root).grant(log)
    return logs


def grant_to(mesh: Mesh, log: Log) -> Entry:
    return next(entry for entry in mesh.entries if entry.id == log.leaf)


def test_backdated_operation_of_a_revoked_key(mesh: Mesh) -> None:
    (carl,) = admit_members(mesh, "carl")
    honest = carl.data("before")
    early_ms = mesh.now_ms + 1
    mesh.now_ms += LATER_MS
    mesh.root.cut(grant_to(mesh, carl), honest)
    late = carl.data("it says that it is of yesterday", ms=early_ms)
    assert judged(mesh, honest) == COUNTS
    assert judged(mesh, late) == void(Reason.REVOKED)


def test_backdated_operation_on_a_fork_of_valid_history(mesh: Mesh) -> None:
    """It replaces honest work, at a lower sequence number than the revocation's cutoff."""
    (carl,) = admit_members(mesh, "carl")
    carl.data("1")
    thief = carl.twin()
    honest = carl.data("2")
    mesh.root.cut(grant_to(mesh, carl), honest)
    evil = thief.data("evil twin", ms=honest.header.hlc >> 16)
    assert evil.header.seq == honest.header.seq
    assert judged(mesh, honest) == COUNTS
    assert judged(mesh, evil)[0] is not COUNTS[0]


def test_backdated_grant_of_a_revoked_key(mesh: Mesh) -> None:
    carl, mallory = *admit_members(mesh, "carl"), mesh.log("mallory")
    honest = carl.data("before")
    early_ms = mesh.now_ms + 1
    mesh.now_ms += LATER_MS
    mesh.root.cut(grant_to(mesh, carl), honest)
    grant = carl.grant(mallory, entry={"ms": early_ms})
    written = mallory.data("by whom he let in")
    assert judged(mesh, grant) == void(Reason.REVOKED)
    assert judged(mesh, written)[0] is not COUNTS[0]


def test_mutual_revocation(mesh: Mesh) -> None:
    anna, ben = admit_members(mesh, "anna", "ben")
    anna.cut(grant_to(mesh, ben))
    ben.cut(grant_to(mesh, anna))
    after = anna.data("still here"), ben.data("still here")
    assert [judged(mesh, entry) for entry in after] == [COUNTS, COUNTS]
    mesh.root.cut(grant_to(mesh, ben), after[1])
    assert judged(mesh, ben.data("no more")) == void(Reason.REVOKED)
    assert judged(mesh, anna.data("goes on")) == COUNTS


def test_circular_revocation_among_three_keys(mesh: Mesh) -> None:
    three = admit_members(mesh, "anna", "ben", "carl")
    for at, log in enumerate(three):
        log.cut(grant_to(mesh, three[(at + 1) % 3]))
    assert [judged(mesh, log.data("still here")) for log in three] == [COUNTS] * 3


def test_withheld_revocation(mesh: Mesh) -> None:
    """A replica that learns of the revocation late, after much else, reaches the same result."""
    carl, ben = admit_members(mesh, "carl", "ben")
    honest = carl.data("before")
    cut = mesh.root.cut(grant_to(mesh, carl), honest)
    later = [carl.data("after"), ben.data("other"), carl.data("after that")]
    early, late = mesh.ledger(), Ledger(mesh.id)
    deliver(late, [entry for entry in mesh.entries if entry is not cut])
    assert late.validate(later[0].header, later[0].id) == COUNTS
    deliver(late, [cut])
    for entry in mesh.entries:
        assert early.validate(entry.header, entry.id) == late.validate(entry.header, entry.id)
    assert late.validate(later[0].header, later[0].id) == void(Reason.REVOKED)


def test_a_revoked_key_that_revokes_others(mesh: Mesh) -> None:
    (carl,) = admit_members(mesh, "carl")
    (dan,) = admit_members(mesh, "dan", by=carl)
    tips = carl.tips[0], dan.data("before")
    assert tips[0] is not None
    mesh.root.cut(grant_to(mesh, carl), *(tip for tip in tips if tip))
    erin = admit_members(mesh, "erin")[0]
    revenge = carl.cut(grant_to(mesh, dan))
    assert judged(mesh, revenge) == void(Reason.REVOKED)
    assert judged(mesh, tips[1]) == COUNTS
    assert judged(mesh, erin.data("untouched")) == COUNTS


def test_equivocation_at_one_log_position(mesh: Mesh) -> None:
    """Neither entry is valid until a member of higher rank pins one of them."""
    (carl,) = admit_members(mesh, "carl")
    first = carl.data("1")
    twin = carl.twin()
    to_anna, second = carl.data("to Anna"), twin.data("to Ben")
    assert [judged(mesh, entry) for entry in (to_anna, second)] == [void(Reason.FORKED)] * 2
    mesh.root.pin(to_anna)
    assert [judged(mesh, e) for e in (first, to_anna, second)] == [
        COUNTS,
        COUNTS,
        void(Reason.FORKED),
    ]


def test_a_key_that_forks_itself_to_erase_what_it_wrote(mesh: Mesh) -> None:
    (carl,) = admit_members(mesh, "carl")
    twin = carl.twin()
    promised = [carl.data(str(n)) for n in range(4)]
    mesh.root.pin(promised[2])
    twin.data("I never said that")
    verdicts = [judged(mesh, entry) for entry in promised]
    assert verdicts == [COUNTS] * 3 + [void(Reason.FORKED)]


def test_an_entry_replayed_in_another_mesh() -> None:
    """A member of two meshes wrote the entry in one of them, and the signature names that mesh."""
    scenario = Scenario()
    entry = scenario.bob.twin().data(put(scenario.task, "f", "meant for others"), mesh_id=bytes(32))
    scenario.assert_violation(entry.encode())
    before = scenario.node.replica.state_hash()
    scenario.node.receive([scenario.bob.data(put(scenario.task, "f", "meant for these"))])
    assert scenario.node.replica.state_hash() != before


def test_an_entry_replayed_in_its_own_mesh(mesh: Mesh) -> None:
    (carl,) = admit_members(mesh, "carl")
    entries = [carl.data(str(n)) for n in range(3)]
    ledger = mesh.ledger()
    before = ledger.covered(carl.author, LANE_DATA)
    for entry in Random(1).choices(mesh.entries, k=30):
        assert ledger.place(entry.header, entry.id) is Placement.HELD
    assert ledger.covered(carl.author, LANE_DATA) == before
    assert before is not None and before[:2] == (3, entries[-1].id)


def test_confused_deputy() -> None:
    """An entry cites one grant; permissions from its author's other grants do not apply."""
    scenario = Scenario()
    carol = raw_writer(scenario.mesh, "carol")
    may_read = scenario.root.grant(carol, perms=permissions.READ)
    may_write = scenario.root.grant(carol, perms=permissions.READ | permissions.WRITE)
    scenario.node.receive([may_read, may_write])
    scenario.assert_no_effect(carol.data(put(scenario.task, "f", "for Eve"), leaf=may_read.id))
    before = scenario.node.replica.state_hash()
    scenario.node.receive([carol.data(put(scenario.task, "f", "for herself"), leaf=may_write.id)])
    assert scenario.node.replica.state_hash() != before


def test_honest_writes_that_arrive_after_the_revocation(mesh: Mesh) -> None:
    (carl,) = admit_members(mesh, "carl")
    replicated = carl.data("heard")
    mesh.root.cut(grant_to(mesh, carl), replicated)
    honest, evil = carl.data("written off line"), carl.data("by the thief")
    assert judged(mesh, honest) == void(Reason.REVOKED)
    mesh.root.adopt((2, honest))
    assert judged(mesh, honest) == (COUNTS[0], Reason.ADOPTED)
    assert judged(mesh, evil) == void(Reason.REVOKED)


def test_lost_key(mesh: Mesh) -> None:
    """The inviter admits a new key, and what the old key wrote stays valid."""
    (carl,) = admit_members(mesh, "carl")
    before = carl.data("before")
    (again,) = admit_members(mesh, "carl's new laptop")
    assert judged(mesh, before) == judged(mesh, again.data("goes on")) == COUNTS


def test_stolen_founder_key() -> None:
    """The thief forks the founder's log to expel its members; the recovery key overrules that."""
    mesh = Mesh(recovery=Mesh.kept("paper"))
    recovery = mesh.log("paper")
    thief = mesh.root.twin()
    (carl,) = admit_members(mesh, "carl")
    honest = carl.data("before")
    (eve,) = admit_members(mesh, "eve", by=thief)
    assert judged(mesh, honest)[0] is not COUNTS[0]
    recovery.rotate(grant_to(mesh, carl))
    (ben,) = admit_members(mesh, "ben", by=recovery)
    late = mesh.root.grant(mesh.log("mallory"))
    counting = [honest, carl.data("goes on"), ben.data("leads")]
    assert [judged(mesh, entry) for entry in counting] == [COUNTS] * 3
    assert judged(mesh, late) == void(Reason.REVOKED)
    assert judged(mesh, eve.data("by the thief"))[0] is not COUNTS[0]


def test_founder_who_claims_to_supersede_others() -> None:
    mesh = Mesh(recovery=Mesh.kept("paper"))
    (carl,) = admit_members(mesh, "carl")
    for log in (mesh.root, carl):
        log.rotate()
    assert [judged(mesh, log.data("still here")) for log in (mesh.root, carl)] == [COUNTS] * 2


def test_key_rotation_loses_nothing(mesh: Mesh) -> None:
    (carl,) = admit_members(mesh, "carl")
    written = [carl.data(str(n)) for n in range(5)]
    admit_members(mesh, "carl's new key")
    mesh.root.cut(grant_to(mesh, carl), written[-1])
    assert [judged(mesh, entry) for entry in written] == [COUNTS] * 5
    assert judged(mesh, carl.data("by who found the old one")) == void(Reason.REVOKED)


def test_a_flood_of_revocations(mesh: Mesh) -> None:
    """Strangers' revocations are not stored, and those by equals cause no revalidation."""
    anna, ben, eve = *admit_members(mesh, "anna", "ben"), mesh.log("eve")
    ben.data("honest")
    ledger = mesh.ledger()
    stranger = eve.cut(grant_to(mesh, ben))
    assert ledger.place(stranger.header, stranger.id) is Placement.UNINTRODUCED
    changes = deliver(ledger, [anna.cut(grant_to(mesh, ben)) for _ in range(300)])
    assert len(changes) == 300 and set(changes) == {Change()}


def test_expired_grant_does_not_restore_access(mesh: Mesh) -> None:
    """The revoked key chooses its own timestamps, so the issuer must also set a cutoff."""
    carl = mesh.log("carl")
    until_ms = mesh.now_ms + 50
    grant = mesh.root.grant(carl, exp_ms=until_ms)
    honest = carl.data("in time")
    mesh.now_ms = until_ms + LATER_MS
    late = carl.data("late")
    assert judged(mesh, late) == void(Reason.EXPIRED)
    carl.tips[LANE_DATA] = honest
    mesh.entries.remove(late)
    dated = carl.data("late, and dated back", ms=until_ms - 1)
    assert judged(mesh, dated) == COUNTS, "nobody can tell"
    mesh.root.cut(grant, honest)
    assert judged(mesh, dated) == void(Reason.REVOKED)


@pytest.mark.parametrize("depth", [1, 3, 7])
def test_each_entry_costs_one_signature_check_regardless_of_chain_length(depth: int) -> None:
    scenario, checked = Scenario(), []

    def verify(public: bytes, data: bytes, signature: bytes) -> bool:
        checked.append(public)
        return ED25519.verify(public, data, signature)

    scenario.node.replica.admission.verifier = Verifier(verify=verify)
    links, last = [], scenario.root
    for at in range(depth):
        member = raw_writer(scenario.mesh, f"member {at}")
        links.append(last.grant(member, perms=permissions.ALL))
        last = member
    scenario.node.receive(links)
    assert len(checked) == depth
    written = [last.data(put(scenario.task, "f", number)) for number in range(40)]
    scenario.node.receive(written)
    assert len(checked) == depth + len(written)
    assert scenario.node.replica.table.should_apply(
        scenario.node.replica.table.number[written[-1].id]
    )
