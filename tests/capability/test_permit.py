"""A quorum certificate is valid only for the holder and content that a majority signed."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from capability.errors import FormError
from capability.keys import SeedSigner
from capability.permit import VOTERS_MAX, Permit, Voters, statement, verify_permit

SIGNERS = sorted((SeedSigner(bytes([n]) * 32) for n in range(5)), key=lambda one: one.public)
LOT, HOLDER, SESSION = b"l" * 16, b"h" * 32, b"s" * 16
GROUP = Voters(LOT, tuple(one.public for one in SIGNERS[:3]))


def permit(*signers: SeedSigner, index: int = 7, lot: bytes = LOT, holder: bytes = HOLDER) -> bytes:
    message = statement(lot, holder, SESSION, index)
    return Permit(index, tuple((one.public, one.sign(message)) for one in signers)).encode()


def test_a_majority_of_the_named_voters_is_enough() -> None:
    assert verify_permit(GROUP.encode(), permit(*SIGNERS[:2]), HOLDER, SESSION) == 7
    assert verify_permit(GROUP.encode(), permit(*SIGNERS[:3]), HOLDER, SESSION) == 7


@pytest.mark.parametrize(
    "forged",
    [
        permit(SIGNERS[0]),
        permit(SIGNERS[0], SIGNERS[4]),
        permit(*SIGNERS[3:]),
        permit(*SIGNERS[:2], lot=b"x" * 16),
        permit(*SIGNERS[:2], holder=b"x" * 32),
        permit(*SIGNERS[:2]).replace(b"\x07", b"\x08", 1),
        b"",
        b"\x92\x07\x90",
    ],
)
def test_an_unsigned_permit_allows_nothing(forged: bytes) -> None:
    assert verify_permit(GROUP.encode(), forged, HOLDER, SESSION) is None


def test_certificate_is_bound_to_one_session() -> None:
    found = permit(*SIGNERS[:2])
    assert verify_permit(GROUP.encode(), found, HOLDER, b"") is None
    assert verify_permit(GROUP.encode(), found, HOLDER, b"t" * 16) is None


@given(st.binary(max_size=400))
def test_arbitrary_bytes_are_decoded_or_refused(data: bytes) -> None:
    assert verify_permit(data, permit(*SIGNERS[:2]), HOLDER, SESSION) is None
    assert verify_permit(GROUP.encode(), data, HOLDER, SESSION) is None


def test_voters_are_limited_and_unique() -> None:
    assert Voters.decode(GROUP.encode()) == GROUP
    one = SIGNERS[0].public
    for keys in ((), (one, one), (one,) * (VOTERS_MAX + 1)):
        with pytest.raises(FormError):
            Voters.decode(LOT + b"".join(keys))
