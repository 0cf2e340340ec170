"""Voter succession: who decides about a task after its voters change, and the proof of it."""

from __future__ import annotations

from contextlib import suppress

from hypothesis import given
from hypothesis import strategies as st

from capability.errors import FormError
from capability.keys import SeedSigner
from capability.permit import Permit, Voters
from capability.permit import statement as permit_statement
from capability.succession import Seat, Succession, seats, statement

SIGNERS = {signer.public: signer for signer in (SeedSigner(bytes([n]) * 32) for n in range(6))}
KEYS = tuple(sorted(SIGNERS))
FIRST = Voters(b"l" * 16, KEYS[:3]).encode()


def signed(seat: Seat, index: int, keys: tuple[bytes, ...], *signers: bytes) -> bytes:
    """Return a handover from the voters *seat* to *keys* at *index*, signed by *signers*."""
    lot = Voters.decode(seat.voters).lot
    message = statement(lot, index, keys)
    pairs = tuple((key, SIGNERS[key].sign(message)) for key in sorted(signers))
    return Succession(index, keys, pairs).encode()


def test_voters_can_change_repeatedly_and_return() -> None:
    one = signed(Seat(FIRST), 7, KEYS[1:4], *KEYS[:2])
    (first, second) = seats(FIRST, (one,))
    assert first == Seat(FIRST) and (second.base, second.keys) == (7, KEYS[1:4])
    back = signed(second, 5, KEYS[:3], *KEYS[2:4])
    third = seats(FIRST, (back, one))[-1]
    assert (third.base, third.keys) == (12, KEYS[:3])
    assert third.lot != first.lot, "earlier decisions are not checked again"


def test_a_succession_needs_a_majority_of_the_voters() -> None:
    for signers in (KEYS[:1], KEYS[3:6], (KEYS[0], KEYS[4])):
        assert seats(FIRST, (signed(Seat(FIRST), 7, KEYS[3:6], *signers),)) == (Seat(FIRST),)
    other = Seat(Voters(b"m" * 16, KEYS[:3]).encode())
    assert seats(FIRST, (signed(other, 7, KEYS[3:6], *KEYS[:3]),)) == (Seat(FIRST),)


def test_attempt_numbers_continue_across_handovers() -> None:
    last = seats(FIRST, (signed(Seat(FIRST), 7, KEYS[3:6], *KEYS[:3]),))[-1]
    message = permit_statement(last.lot, KEYS[0], b"", 2)
    permit = Permit(2, tuple((key, SIGNERS[key].sign(message)) for key in KEYS[3:5])).encode()
    assert last.allows(permit, KEYS[0], b"") == 9
    assert Seat(FIRST).allows(permit, KEYS[0], b"") is None


@given(st.binary(max_size=200), st.binary(max_size=200))
def test_arbitrary_succession_data_changes_nothing(voters: bytes, message: bytes) -> None:
    assert seats(voters, (message,)) == (Seat(voters),)
    with suppress(FormError):
        assert Succession.decode(message).encode() == message
