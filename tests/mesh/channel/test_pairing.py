"""The pairing code that two people compare, and its resistance to a man-in-the-middle."""

from __future__ import annotations

import re

import pytest

from crdt.codec import encode
from mesh.channel import HandshakeFailed
from mesh.channel import pairing as p

ONE, OTHER = b"1" * 32, b"2" * 32


def test_both_see_one_code_of_six_digits() -> None:
    code = p.short_code(ONE, b"m" * 32, b"n" * 32)
    assert re.fullmatch(r"\d{3} \d{3}", code)
    assert code == p.short_code(ONE, b"m" * 32, b"n" * 32)
    others = [
        p.short_code(OTHER, b"m" * 32, b"n" * 32),
        p.short_code(ONE, b"n" * 32, b"m" * 32),
    ]
    assert code not in others


def test_a_committed_nonce_cannot_be_changed() -> None:
    message = p.commitment(ONE, b"m" * 32)
    p.check_commitment(message, ONE, b"m" * 32)
    for handshake, nonce in ((ONE, b"x" * 32), (OTHER, b"m" * 32)):
        with pytest.raises(HandshakeFailed, match="do not trust"):
            p.check_commitment(message, handshake, nonce)


def test_messages_round_trip() -> None:
    message = p.encode_pairing(p.OFFER, ONE, "acme", "anna")
    assert p.decode_pairing(message, p.OFFER) == (ONE, "acme", "anna")
    assert p.decode_pairing(p.encode_pairing(p.WELCOME), p.WELCOME) == ()


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xff",
        encode(7),
        encode(()),
        encode((p.ANSWER, ONE)),
        encode((p.OFFER, ONE, "acme")),
        encode((p.OFFER, b"short", "acme", "anna")),
        encode((p.OFFER, ONE, "acme", 7)),
        encode((p.OFFER, ONE, "acme", "anna" * 10_000)),
    ],
)
def test_anything_else_ends_it(data: bytes) -> None:
    with pytest.raises(HandshakeFailed):
        p.decode_pairing(data, p.OFFER)
