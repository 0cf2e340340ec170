"""A decision is valid only for the field for which a majority signed it."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from capability.decision import Decision, register_id, statement, verify_decision
from capability.errors import FormError
from capability.keys import SeedSigner
from capability.permit import Voters
from crdt.codec import encode

SIGNERS = sorted((SeedSigner(bytes([n]) * 32) for n in range(4)), key=lambda one: one.public)
LOT, NODE = b"l" * 16, b"n" * 16
GROUP = Voters(LOT, tuple(one.public for one in SIGNERS[:3])).encode()


def decision(*signers: SeedSigner, name: str = "live", lot: bytes = LOT, index: int = 7) -> bytes:
    message = statement(register_id(lot, NODE, 0, name), index, encode("2.0"))
    signatures = tuple((one.public, one.sign(message)) for one in signers)
    return Decision(0, "live", "2.0", 7, signatures).encode()


def test_a_majority_is_enough() -> None:
    found = verify_decision(GROUP, NODE, decision(*SIGNERS[:2]))
    assert found is not None and (found.value, found.index) == ("2.0", 7)


@pytest.mark.parametrize(
    "forged",
    [
        decision(SIGNERS[0]),
        decision(SIGNERS[0], SIGNERS[3]),
        decision(*SIGNERS[:2], name="next"),
        decision(*SIGNERS[:2], lot=b"x" * 16),
        decision(*SIGNERS[:2], index=8),
        decision(*SIGNERS[:2]).replace(b"2.0", b"3.0"),
        b"",
        encode((0, "live", (9, 9), 7, ((SIGNERS[0].public, bytes(64)),))),
    ],
)
def test_anything_less_than_a_majority_is_invalid(forged: bytes) -> None:
    assert verify_decision(GROUP, NODE, forged) is None


@given(st.integers(0, 2**16), st.integers(1, 255))
def test_flipped_byte_invalidates_the_decision(at: int, change: int) -> None:
    data = bytearray(decision(*SIGNERS[:2]))
    data[at % len(data)] ^= change
    assert verify_decision(GROUP, NODE, bytes(data)) is None


def test_decision_does_not_apply_to_another_worknode() -> None:
    assert verify_decision(GROUP, b"m" * 16, decision(*SIGNERS[:2])) is None


def test_invalid_values_are_refused() -> None:
    with pytest.raises(FormError, match="value"):
        Decision.decode(encode((0, "live", (9, 9), 7, ((SIGNERS[0].public, bytes(64)),))))
