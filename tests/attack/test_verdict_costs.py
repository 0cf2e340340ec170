"""Validating an ordinary member's entries stays cheap, however many it signs."""

from __future__ import annotations

import pytest

from capability import forks, validation
from capability.authority import Authority
from capability.bodies import JOIN
from capability.entry import LANE_DATA, Entry
from capability.ledger import Ledger
from capability.limits import VOID_SUFFIX_MAX
from capability.links import AuthorityEntry, Links
from capability.permissions import ALL, COMMENT, MEMBER
from capability.validation import Validator
from capability.verdict import Verdict
from tests.capability.story import Log, Mesh, deliver

pytestmark = pytest.mark.full


PINS = 200
GRANTS = 20


@pytest.fixture
def mesh() -> Mesh:
    return Mesh()


@pytest.fixture
def validations(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Record each validation of a grant or pin."""
    count: list[int] = []
    real = Validator.validate_act

    def judge(self: Validator, act: AuthorityEntry) -> bool:
        count.append(1)
        return real(self, act)

    monkeypatch.setattr(Validator, "validate_act", judge)
    return count


@pytest.fixture
def grant_lookups(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Record each lookup of the grant that an entry cites."""
    count: list[int] = []
    real = Validator.granted

    def granted(self: Validator, author: bytes, hlc: int, leaf: bytes) -> object:
        count.append(hlc)
        return real(self, author, hlc, leaf)

    monkeypatch.setattr(Validator, "granted", granted)
    return count


def _forked_member(mesh: Mesh) -> tuple[Log, Ledger, Entry]:
    """Return Mal, who cannot delegate and has forked its own authority log at seq 1."""
    mal = mesh.log("mal")
    mesh.root.grant(mal, perms=MEMBER)
    twin = mal.twin()
    tip = mal.pin(mesh.genesis)
    twin.pin(tip)
    ledger = mesh.ledger()
    lane = ledger.lane(mal.author, 0)
    assert lane is not None
    assert lane.fork_seq == 1
    return mal, ledger, tip


@pytest.mark.parametrize("by", ["mal", "other"])
def test_ineffective_pins_cause_no_revalidation(
    mesh: Mesh, validations: list[int], by: str
) -> None:
    mal, ledger, tip = _forked_member(mesh)
    other = mesh.log("other")
    deliver(ledger, [mesh.root.grant(other, perms=MEMBER)])
    validations.clear()
    for _ in range(PINS):
        deliver(ledger, [(mal if by == "mal" else other).pin(tip)])
    assert len(validations) <= 2 * PINS


def test_entries_named_only_by_ineffective_pins_cause_no_revalidation(
    mesh: Mesh, validations: list[int]
) -> None:
    mal, ledger, _ = _forked_member(mesh)
    other = mesh.log("other")
    deliver(ledger, [mesh.root.grant(other, perms=MEMBER)])
    later = [mal.pin(mesh.genesis) for _ in range(PINS)]
    deliver(ledger, [other.pin(entry) for entry in later])
    validations.clear()
    deliver(ledger, later)
    assert len(validations) <= 2 * PINS


def test_join_key_that_keeps_writing_costs_its_inviter_one_pin(mesh: Mesh) -> None:
    """Otherwise a ticket's holder could fill the inviter's authority log, which is limited."""
    ann, issuer = mesh.log("ann"), mesh.log("door")
    mesh.root.grant(ann)
    ann.grant(issuer, akind=JOIN, caveats=((9, MEMBER), (10, 1)))
    issuer.grant(mesh.log("guest"), perms=MEMBER)
    ledger = mesh.ledger()
    pins = 0
    for _ in range(20):
        for row in ledger.join_keys.pins_wanted(ann.author):
            assert row.auth is not None
            deliver(ledger, [ann.pin(next(e for e in mesh.entries if e.id == row.auth[1]))])
            pins += 1
        deliver(ledger, [issuer.grant(mesh.log("more"), perms=MEMBER)])
    assert pins == 1
    assert not ledger.join_keys.provisional(mesh.log("guest").author)


def test_grants_to_a_key_do_not_scan_its_log(mesh: Mesh, grant_lookups: list[int]) -> None:
    """Regression: each grant, which anyone can sign, took 160 ms with 100,000 entries."""
    ann, mal = mesh.log("ann"), mesh.log("mal")
    mesh.root.grant(ann)
    mesh.root.grant(mal)
    for _ in range(VOID_SUFFIX_MAX + 1):
        ann.data()
    ledger = mesh.ledger()
    assert ledger.end(ann.author, LANE_DATA) is None
    grant_lookups.clear()
    deliver(ledger, [mal.grant(ann, perms=MEMBER) for _ in range(GRANTS)])
    assert len(grant_lookups) <= 2 * GRANTS
    # A grant that entries cited before it arrived still determines where the log ends.
    late = mal.grant(ann, perms=MEMBER)
    dead = [ann.data(leaf=late.id) for _ in range(VOID_SUFFIX_MAX + 1)]
    deliver(ledger, dead[:VOID_SUFFIX_MAX])
    assert ledger.end(ann.author, LANE_DATA) == dead[-2].header.seq
    deliver(ledger, [late])
    assert ledger.end(ann.author, LANE_DATA) is None


@pytest.mark.parametrize("members", [4, 400])
def test_pins_on_a_forked_subkey_revalidate_only_affected_entries(
    mesh: Mesh, validations: list[int], members: int
) -> None:
    """
    Each pin switches the fork's winning branch, which affects no other member's grant.

    Regression: every grant was revalidated at each pin, in 7.8 ms with 4,000 grants.
    """
    mal, sub = mesh.log("mal"), mesh.log("sub")
    mesh.root.grant(mal)
    for number in range(members):
        mesh.root.grant(mesh.log(f"member {number}"), perms=MEMBER)
    mal.grant(sub)
    twin = sub.twin()
    twin.pin(sub.pin(mesh.genesis))
    ledger = mesh.ledger()
    validations.clear()
    for _ in range(PINS):
        deliver(ledger, [entry := sub.pin(mesh.genesis), mal.pin(entry)])
        assert ledger.validate(entry.header, entry.id)[0] is Verdict.COUNTS
    # Each entry and pin is validated on arrival, and the affected entry and pin once more.
    assert len(validations) <= 4 * PINS + 4


@pytest.fixture
def grant_checks(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Record each check of a pin against a grant, and each scan of all grants."""
    count: list[int] = []
    held_by, effective = Links.held_by, forks.is_effective

    def counted_held_by(self: Links, author: bytes) -> list[tuple[AuthorityEntry, Authority]]:
        count.append(1)
        return held_by(self, author)

    def counted_effective(pin: AuthorityEntry, target: Authority) -> bool:
        count.append(1)
        return effective(pin, target)

    monkeypatch.setattr(Links, "held_by", counted_held_by)
    monkeypatch.setattr(forks, "is_effective", counted_effective)
    return count


def test_entries_of_a_forked_lane_do_not_scan_all_grants_to_the_author(
    mesh: Mesh, grant_checks: list[int]
) -> None:
    """Regression: each entry took 1 ms with 2,000 grants to the key, which its owner can sign."""
    mal, sub = mesh.log("mal"), mesh.log("sub")
    mesh.root.grant(mal)
    for _ in range(GRANTS):
        mal.grant(sub)
    twin = sub.twin()
    twin.data()
    tip = sub.data()
    ledger = mesh.ledger()
    deliver(ledger, [mal.pin(tip)])
    later = [sub.data() for _ in range(PINS)]
    grant_checks.clear()
    deliver(ledger, later)
    for entry in later:
        assert ledger.requires(entry.header, entry.id) is False
        assert ledger.validate(entry.header, entry.id)[0] is Verdict.VOID
    assert len(grant_checks) <= GRANTS


@pytest.mark.parametrize("perms", [MEMBER, ALL])
def test_pins_under_many_grants_are_not_checked_against_every_grant(
    mesh: Mesh, grant_checks: list[int], perms: int
) -> None:
    """Regression: each of 200 pins under 200 grants, on a key with 200 grants, took 40 ms."""
    mal, sub = mesh.log("mal"), mesh.log("sub")
    by = [mesh.root.grant(mal, perms=perms).id for _ in range(GRANTS)]
    grants = [mal.grant(sub, perms=MEMBER).id for _ in range(GRANTS)]
    twin = sub.twin()
    twin.data()
    entries = [sub.data(leaf=leaf) for leaf in grants]
    ledger = mesh.ledger()
    grant_checks.clear()
    pins = [mal.pin(entry, leaf=leaf) for entry, leaf in zip(entries, by, strict=True)]
    deliver(ledger, pins)
    assert len(grant_checks) <= 4 * GRANTS
    # Each pin has as much effect as a pin under the one grant from which its own was derived.
    reached = [ledger.validate(entry.header, entry.id)[0] is Verdict.COUNTS for entry in entries]
    assert reached == [perms == ALL or number == 0 for number in range(GRANTS)]


@pytest.fixture
def selections(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Record each time that a fork's winning branch is selected from all pins."""
    count: list[int] = []
    real = validation.choose

    def choose(*arguments: object) -> object:
        count.append(1)
        return real(*arguments)  # type: ignore[arg-type]

    monkeypatch.setattr(validation, "choose", choose)
    return count


def test_pins_on_own_fork_do_not_each_trigger_branch_selection(
    mesh: Mesh, selections: list[int]
) -> None:
    """Regression: 800 pins that depend on a fork caused 801 selections over all 800 pins."""
    ann, mal = mesh.log("ann"), mesh.log("mal")
    mesh.root.grant(ann)
    ann.grant(mal, perms=MEMBER)
    mal.grant(mal.author, perms=MEMBER)
    twin = mal.twin()
    first = mal.pin(mesh.genesis)
    for _ in range(PINS):
        last = mal.pin(first)
    other = twin.pin(mesh.genesis)
    ledger = mesh.ledger()
    selections.clear()
    deliver(ledger, [winning_pin := ann.pin(last)])
    assert ledger.validate(last.header, last.id)[0] is Verdict.COUNTS
    assert len(selections) <= 4
    # The same when the other branch wins: of equal pins, the one with the lesser id counts.
    winner = ledger.pinned(mal.author, 0)
    assert winner is not None and winner.id == last.id
    while True:
        before = dict(ann.tips)
        pin = ann.pin(other)
        if pin.id < winning_pin.id:
            break
        ann.tips.update(before)
    selections.clear()
    deliver(ledger, [pin])
    winner = ledger.pinned(mal.author, 0)
    assert winner is not None and winner.id == other.id
    assert len(selections) <= 4


def test_claimed_or_pinned_tip_does_not_scan_all_grants(
    mesh: Mesh, grant_checks: list[int]
) -> None:
    mal, ledger, _ = _forked_member(mesh)
    other = mesh.log("other")
    deliver(ledger, [mesh.root.grant(other, perms=MEMBER)])
    distant_pin = mal.pin(mesh.genesis)
    grant_checks.clear()
    assert not ledger.awaits(mal.author, 0, distant_pin.header.seq, distant_pin.id)
    deliver(ledger, [other.pin(distant_pin)])
    assert not ledger.awaits(mal.author, 0, distant_pin.header.seq, distant_pin.id)
    assert grant_checks == []
    deliver(ledger, [mesh.root.pin(distant_pin)])
    assert ledger.awaits(mal.author, 0, distant_pin.header.seq, distant_pin.id)


def test_grants_cited_before_arrival_do_not_scan_the_whole_log(
    mesh: Mesh, grant_lookups: list[int]
) -> None:
    """Regression: a log of 10,000 entries was scanned for each of 50 such grants."""
    ann, mal = mesh.log("ann"), mesh.log("mal")
    mesh.root.grant(ann)
    mesh.root.grant(mal)
    late = [mal.grant(ann, perms=MEMBER) for _ in range(GRANTS)]
    for _ in range(VOID_SUFFIX_MAX + 1):
        ann.data()
    for grant in late:
        ann.data(leaf=grant.id)
    ledger = Ledger(mesh.id)
    deliver(ledger, [entry for entry in mesh.entries if entry not in late])
    assert ledger.end(ann.author, LANE_DATA) is None
    grant_lookups.clear()
    deliver(ledger, late)
    assert len(grant_lookups) <= 3 * GRANTS


def test_grants_voided_one_by_one_do_not_scan_the_whole_log(
    mesh: Mesh, grant_lookups: list[int]
) -> None:
    """One key of a member invalidates grants to its other key by forking ever earlier."""
    mal, issuer, sub = mesh.log("mal"), mesh.log("door"), mesh.log("sub")
    mesh.root.grant(mal)
    mal.grant(issuer)
    mal.grant(sub, perms=MEMBER)
    twins, grants = [], []
    for _ in range(GRANTS):
        twins.append(issuer.twin())
        grants.append(issuer.grant(sub.author, perms=MEMBER))
    cited = [sub.data(leaf=grant.id) for grant in grants]
    for _ in range(VOID_SUFFIX_MAX + 1):
        sub.data()
    ledger = mesh.ledger()
    assert ledger.end(sub.author, LANE_DATA) is None
    grant_lookups.clear()
    rivals = [twin.pin(mesh.genesis) for twin in reversed(twins)]
    deliver(ledger, rivals)
    # The grants after each fork are revalidated, and so is the entry that cites the previous one.
    assert len(grant_lookups) <= GRANTS * (GRANTS + 4)
    assert {ledger.validate(entry.header, entry.id)[0] for entry in cited} == {Verdict.VOID}
    assert ledger.end(sub.author, LANE_DATA) is None


def test_void_grants_to_a_forked_key_trigger_no_branch_selection(
    mesh: Mesh, selections: list[int]
) -> None:
    """A member whose own log has forked can sign any number of grants to another forked key."""
    mal, ledger, tip = _forked_member(mesh)
    two = mesh.log("two")
    deliver(ledger, [mesh.root.grant(two), mesh.root.pin(tip)])
    twin = two.twin()
    deliver(ledger, [two.pin(mesh.genesis), twin.pin(tip)])
    selections.clear()
    # Her own fork is resolved once more after each grant, without a pin.
    deliver(ledger, [two.grant(mal.author, perms=MEMBER) for _ in range(GRANTS)])
    assert len(selections) <= 1


def test_key_with_many_grants_but_no_read_access_is_classified_quickly(
    mesh: Mesh, grant_checks: list[int]
) -> None:
    """Regression: peers repeatedly name up to 64 keys, at 0.28 ms each with 2,000 grants."""
    mal, friend = mesh.log("mal"), mesh.log("friend")
    mesh.root.grant(mal)
    for _ in range(GRANTS):
        mal.grant(friend, perms=COMMENT)
    ledger = mesh.ledger()
    assert ledger.member_until(friend.author) == 0
    grant_checks.clear()
    assert ledger.member_until(friend.author) == 0
    assert grant_checks == []
