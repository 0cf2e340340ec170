"""The inviter pins a ticket's single use, despite other grants to its join key."""

from __future__ import annotations

from capability import permissions
from capability.bodies import CAVEAT_GRANTS, JOIN, PinRow, decode_pin
from capability.entry import KIND_PIN
from capability.limits import NEVER_MS, PIN_ROWS_MAX
from capability.verdict import Verdict
from mesh.core.inputs import IssueGrant
from tests.mesh.replica.member import MemberHarness, entries_of
from tests.mesh.replica.raw_writer import raw_writer


def test_a_grant_of_another_member_to_a_join_key_does_not_void_its_inviters_pin() -> None:
    """Otherwise a second use of the ticket could invalidate the new member and all its writes."""
    harness = MemberHarness()
    mal, ticket_key, guest = (raw_writer(harness.mesh, name) for name in ("mal", "door", "guest"))
    harness.node.receive(
        [harness.root.grant(mal), harness.root.grant(ticket_key, perms=permissions.READ)]
    )
    request = IssueGrant(
        1,
        ticket_key.author,
        JOIN,
        (harness.top,),
        permissions.MEMBER | permissions.DELEGATE,
        8,
        NEVER_MS,
        ((CAVEAT_GRANTS, 1),),
        "",
    )
    effects, ticket_key.leaf = harness.node.replica.issue_grant(request, harness.node.now)
    harness.node.run(effects)
    twin = ticket_key.twin()
    joined = ticket_key.grant(guest)
    harness.node.receive([joined])
    (pin,) = [entry for entry in harness.node.log() if entry.header.kind == KIND_PIN]
    ledger = harness.node.replica.entry_store.ledger
    assert ledger.validate(pin.header, pin.id)[0] is Verdict.COUNTS
    harness.node.receive([twin.grant(raw_writer(harness.mesh, "thief"))])
    assert ledger.validate(joined.header, joined.id)[0] is Verdict.COUNTS


def test_oversized_pin_is_split_into_several() -> None:
    """Regression: they can arrive in one message, and the oversized body crashed the node."""
    harness = MemberHarness()
    rows = [PinRow(number.to_bytes(32, "big"), (1, b"t" * 32), None) for number in range(1_025)]
    effects = harness.node.replica.writer.pin(rows[::-1], harness.bob.leaf, harness.node.now)
    harness.node.run(effects)
    pins = [decode_pin(entry.body) for entry in entries_of(effects)]
    assert [row for pin in pins for row in pin.rows] == rows
    assert [len(pin.rows) for pin in pins] == [PIN_ROWS_MAX, 1]
    assert harness.node.replica.writer.pin([], harness.bob.leaf, harness.node.now) == []
