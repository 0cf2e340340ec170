"""
The key of a single box, which an audit's export hands to a third party.

An item's key would open all of its boxes. But XChaCha20 first derives a subkey from that key and
the nonce, and each box has another nonce.

Source: Arciszewski, "XChaCha: eXtended-nonce ChaCha and AEAD_XChaCha20_Poly1305", 2020, §2.3.
"""

from __future__ import annotations

from nacl.bindings import (
    crypto_secretstream_xchacha20poly1305_init_pull,
    crypto_secretstream_xchacha20poly1305_state,
)

from capability.boxes import Box
from capability.tree_keys import SECRET_BYTES, ItemKey


def subkey_of(box: Box, key: ItemKey) -> bytes:
    """Return the key with which ChaCha20-Poly1305 opens *box*, and no other."""
    # PyNaCl has no binding for HChaCha20, but a stream's state begins with its result.
    state = crypto_secretstream_xchacha20poly1305_state()
    crypto_secretstream_xchacha20poly1305_init_pull(state, box.nonce, key.for_boxes)
    return bytes(state.statebuf)[:SECRET_BYTES]
