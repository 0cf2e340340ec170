"""Join keys: which uses of a ticket the inviter must pin, and which pins confirm a use."""

from __future__ import annotations

import pytest

from capability.bodies import JOIN, PinRow
from capability.entry import Entry
from capability.permissions import ALL, MEMBER, REVOKE
from capability.verdict import Reason
from tests.capability.story import COUNTS, Log, Mesh, deliver, judged, key, void

EXPIRY_MS = 5_000


@pytest.fixture
def mesh() -> Mesh:
    return Mesh()


def invited(mesh: Mesh, *, uses: int = 2) -> tuple[Log, Log]:
    """Return a member Ann, valid until `EXPIRY_MS`, and the key of a ticket she issued."""
    ann, join_key = mesh.log("ann"), mesh.log("door")
    mesh.root.grant(ann, exp_ms=EXPIRY_MS)
    ann.grant(join_key, akind=JOIN, caveats=((10, uses),), exp_ms=EXPIRY_MS)
    return ann, join_key


def use(join_key: Log, name: str) -> Entry:
    return join_key.grant(join_key.mesh.log(name), exp_ms=EXPIRY_MS)


# Uses that need a pin.


def test_each_use_needs_a_pin_up_to_the_use_limit(mesh: Mesh) -> None:
    ann, join_key = invited(mesh)
    for seq in (1, 2):
        entry = use(join_key, str(seq))
        row = PinRow(join_key.author, (seq, entry.id), None)
        assert mesh.ledger().join_keys.pins_wanted(ann.author) == (row,)
        ann.pin(entry)
        assert mesh.ledger().join_keys.pins_wanted(ann.author) == ()
    # The bearer can keep writing, but that must not make its inviter write.
    use(join_key, "beyond")
    assert mesh.ledger().join_keys.pins_wanted(ann.author) == ()


def test_unused_ticket_does_not_mask_another(mesh: Mesh) -> None:
    ann = mesh.log("ann")
    mesh.root.grant(ann)
    join_keys = sorted(
        (mesh.log(f"door {n}") for n in range(3)), key=lambda join_key: join_key.author
    )
    for join_key in join_keys:
        ann.grant(join_key, akind=JOIN)
    entry = use(join_keys[1], "guest")
    row = PinRow(join_keys[1].author, (1, entry.id), None)
    assert mesh.ledger().join_keys.pins_wanted(ann.author) == (row,)


def test_the_use_of_a_void_invitation_is_not_pinned(mesh: Mesh) -> None:
    ann, join_key = invited(mesh)
    twin = mesh.log("ann", ann.leaf)
    use(join_key, "guest")
    ledger = mesh.ledger()
    assert ledger.join_keys.pins_wanted(ann.author)
    deliver(ledger, [twin.pin(mesh.genesis)])
    assert ledger.join_keys.pins_wanted(ann.author) == ()


def test_pin_is_signed_under_the_inviting_grant(mesh: Mesh) -> None:
    """Others may sign grants to the same key, and an invitation may be invalid."""
    ann, ben, join_key = mesh.log("ann"), mesh.log("ben"), mesh.log("door")
    mesh.root.grant(ann, exp_ms=EXPIRY_MS)
    mesh.root.grant(ben)
    ben.grant(join_key, akind=JOIN)
    mesh.now_ms = EXPIRY_MS
    ann.grant(join_key, akind=JOIN, exp_ms=EXPIRY_MS)
    second = mesh.root.grant(ann.author)
    ann.grant(join_key, akind=JOIN, entry={"leaf": second.id})
    use(join_key, "guest")
    keys = mesh.ledger().join_keys
    assert keys.invited_under(ann.author, join_key.author) == second.id
    assert keys.invited_under(ben.author, join_key.author) == ben.leaf


# Provisional members.


def test_a_key_that_has_not_joined_is_not_provisional(mesh: Mesh) -> None:
    assert not mesh.ledger().join_keys.provisional(key("stranger"))


def test_a_pin_of_an_earlier_use_does_not_hide_that_of_a_later_one(mesh: Mesh) -> None:
    ann, join_key = invited(mesh)
    ann.pin(use(join_key, "first"))
    second = use(join_key, "second")
    assert mesh.ledger().join_keys.provisional(key("second"))
    ann.pin(second)
    assert not mesh.ledger().join_keys.provisional(key("second"))


def test_void_pin_confirms_no_use(mesh: Mesh) -> None:
    ann, join_key = invited(mesh)
    entry = use(join_key, "guest")
    pin = ann.pin(entry, ms=EXPIRY_MS)
    assert judged(mesh, pin) == void(Reason.EXPIRED)
    keys = mesh.ledger().join_keys
    assert keys.provisional(key("guest"))
    assert keys.confirmation(entry.id) is None


def test_confirming_needs_revoke_and_a_lower_rank_than_the_join_key(mesh: Mesh) -> None:
    ann, join_key = invited(mesh)
    entry = use(join_key, "guest")
    clerk, beside, warden = mesh.log("clerk"), mesh.log("beside"), mesh.log("warden")
    mesh.root.grant(clerk, perms=ALL & ~REVOKE)
    mesh.root.grant(warden)
    ann.grant(beside, exp_ms=EXPIRY_MS)
    clerk.pin(entry)
    beside.pin(entry)
    keys = mesh.ledger().join_keys
    assert keys.provisional(key("guest"))
    assert keys.confirmation(entry.id) is None
    pin = warden.pin(entry)
    keys = mesh.ledger().join_keys
    assert not keys.provisional(key("guest"))
    assert keys.confirmation(entry.id) == pin.id


# The pin that confirms a guest's use.


def test_a_use_is_confirmed_by_the_pin_that_names_it(mesh: Mesh) -> None:
    ann, join_key = invited(mesh)
    first, second = use(join_key, "first"), use(join_key, "second")
    keys = mesh.ledger().join_keys
    assert (keys.confirmation(first.id), keys.confirmation(second.id)) == (None, None)
    pin = ann.pin(second)
    keys = mesh.ledger().join_keys
    assert (keys.confirmation(first.id), keys.confirmation(second.id)) == (None, pin.id)
    earlier = ann.pin(first)
    assert mesh.ledger().join_keys.confirmation(first.id) == earlier.id


def test_an_ineffective_pin_is_not_a_confirmation(mesh: Mesh) -> None:
    _, join_key = invited(mesh)
    guest = mesh.log("guest")
    entry = join_key.grant(guest, exp_ms=EXPIRY_MS)
    guest.pin(entry)
    assert mesh.ledger().join_keys.confirmation(entry.id) is None


def test_only_what_a_join_key_granted_is_confirmed(mesh: Mesh) -> None:
    ann, ben = mesh.log("ann"), mesh.log("ben")
    member = mesh.root.grant(ann)
    below = ann.grant(ben)
    lost = mesh.log("ben").grant(mesh.log("cec"), entry={"leaf": key("nowhere")})
    for entry in (member, below):
        mesh.root.pin(entry)
    keys = mesh.ledger().join_keys
    for entry_id in (member.id, below.id, lost.id, key("not held")):
        assert keys.confirmation(entry_id) is None


# From the use of a ticket to a member.


def test_a_ticket_used_twice_is_void_until_the_inviter_pins_one_use(mesh: Mesh) -> None:
    ann, join_key = mesh.log("ann"), mesh.log("door")
    mesh.root.grant(ann)
    ann.grant(join_key, akind=JOIN, caveats=((9, MEMBER), (10, 1)))
    thief_door = join_key.twin()
    guest, thief = mesh.log("guest"), mesh.log("thief")
    use = join_key.grant(guest, perms=MEMBER)
    guest.data()
    ledger = mesh.ledger()
    assert ledger.join_keys.provisional(guest.author)
    assert ledger.validate(use.header, use.id) == COUNTS
    row = PinRow(join_key.author, (1, use.id), None)
    assert ledger.join_keys.pins_wanted(ann.author) == (row,)
    assert ledger.join_keys.pins_wanted(mesh.root.author) == ()
    theft = thief_door.grant(thief, perms=MEMBER)
    deliver(ledger, [theft])
    for entry in (use, theft):
        assert ledger.validate(entry.header, entry.id) == void(Reason.FORKED)
    assert ledger.join_keys.provisional(guest.author)
    deliver(ledger, [ann.pin(use)])
    assert ledger.validate(use.header, use.id) == COUNTS
    assert ledger.validate(theft.header, theft.id) == void(Reason.FORKED)
    assert not ledger.join_keys.provisional(guest.author)
    assert ledger.join_keys.provisional(thief.author)
    assert ledger.join_keys.pins_wanted(ann.author) == ()


def test_a_pin_by_the_guest_confirms_nothing(mesh: Mesh) -> None:
    join_key, guest = mesh.log("door"), mesh.log("guest")
    mesh.root.grant(join_key, akind=JOIN)
    use = join_key.grant(guest)
    guest.pin(use)
    assert mesh.ledger().join_keys.provisional(guest.author)
    assert not mesh.ledger().join_keys.provisional(mesh.root.author)
    mesh.root.grant(guest.author)
    assert not mesh.ledger().join_keys.provisional(guest.author)
