"""A keyring issues, attenuates, verifies and revokes."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from capability import CapabilityError, GrantRefused, Keyring, SeedSigner, genesis_entry
from capability.permissions import ALL, DELEGATE, READ, WRITE

OWNER, TEAM, BOT = (SeedSigner(bytes([n]) * 32) for n in range(3))
NOW = 1_700_000_000_000
GENESIS = genesis_entry(OWNER, "shop", nonce=bytes(16), wall_ms=NOW).encode()
paths = st.lists(st.sampled_from("ab"), max_size=3)
perms = st.sampled_from([READ, WRITE, READ | WRITE, READ | DELEGATE, ALL])


def is_refused(action, *arguments, **options):
    try:
        action(*arguments, **options)
    except GrantRefused:
        return True
    return False


@given(st.tuples(perms, paths), st.tuples(perms, paths), st.tuples(perms, paths))
def test_a_chain_only_narrows(first, second, asked):
    def within(child, parent):
        return not child[0] & ~parent[0] and child[1][: len(parent[1])] == parent[1]

    ring, verifier = Keyring(GENESIS), Keyring(GENESIS)
    wide = ring.issue(OWNER, TEAM.public, perms=first[0], path=first[1], now_ms=NOW)
    options = {"perms": second[0], "path": second[1], "parent": wide.id, "now_ms": NOW}
    if not (within(second, first) and first[0] & DELEGATE):
        assert is_refused(ring.issue, TEAM, BOT.public, **options)
        return
    narrow = ring.issue(TEAM, BOT.public, **options)
    for entry in (wide, narrow, wide):
        verifier.receive(entry.encode())
    question = {"perms": asked[0], "path": asked[1], "now_ms": NOW}
    assert is_refused(verifier.verify, narrow.id, BOT.public, **question) != within(asked, second)
    assert is_refused(verifier.verify, narrow.id, TEAM.public, **question)


def test_expiry_and_revocation_end_the_whole_chain():
    ring = Keyring(GENESIS)
    wide = ring.issue(OWNER, TEAM.public, perms=ALL, now_ms=NOW, expires_ms=NOW + 10)
    options = {"perms": READ, "parent": wide.id, "now_ms": NOW}
    assert is_refused(ring.issue, TEAM, BOT.public, **options, expires_ms=NOW + 11)
    narrow = ring.issue(TEAM, BOT.public, **options)
    ring.verify(narrow.id, BOT.public, perms=READ, now_ms=NOW + 9)
    assert is_refused(ring.verify, narrow.id, BOT.public, perms=READ, now_ms=NOW + 10)
    assert is_refused(ring.revoke, BOT, wide.id, parent=narrow.id, now_ms=NOW)
    assert is_refused(ring.revoke, BOT, wide.id, now_ms=NOW)
    ring.revoke(OWNER, wide.id, now_ms=NOW)
    assert is_refused(ring.verify, narrow.id, BOT.public, perms=READ, now_ms=NOW)
    assert is_refused(ring.issue, TEAM, BOT.public, **options)


def test_forged_foreign_and_early_entries_are_errors():
    ring = Keyring(GENESIS)
    first, second = (ring.issue(OWNER, key.public, perms=READ, now_ms=NOW) for key in (TEAM, BOT))
    foreign = genesis_entry(BOT, "other", nonce=bytes(16), wall_ms=NOW).encode()
    forged = first.encode().replace(first.signature, bytes(64))
    for data in (second.encode(), forged, foreign, b"junk"):
        with pytest.raises(CapabilityError):
            Keyring(GENESIS).receive(data)
    with pytest.raises(CapabilityError, match="not a genesis"):
        Keyring(first.encode())
    with pytest.raises(CapabilityError, match="sequence of names"):
        ring.verify(first.id, TEAM.public, perms=READ, path="docs", now_ms=NOW)
