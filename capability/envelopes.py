"""
An *envelope*: a message from one member to another, which those that pass it on cannot read.

Its key follows from the two members' node keys, so it also proves who has sent it.

Source: docs/development/formats/wire.md §Envelopes.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from nacl.bindings import (
    crypto_aead_xchacha20poly1305_ietf_decrypt,
    crypto_aead_xchacha20poly1305_ietf_encrypt,
)
from nacl.exceptions import CryptoError

from capability.ids import NodeKey
from capability.keys import Signer
from capability.tree_keys import keyed_hash
from crdt.classes import frozen
from crdt.codec import Value, encode

_NONCE_BYTES: Final = 24
#: What an envelope adds to its contents: the nonce and the authenticator.
OVERHEAD_BYTES: Final = _NONCE_BYTES + 16


@frozen
class Envelopes:
    """
    Closes and opens the envelopes of one node. One opens only with the *context* it was closed in.

    Attributes:
        are_needed: Whether some member may not read everything.
    """

    signer: Signer
    are_needed: Callable[[], bool]

    def close(self, recipient: NodeKey, context: Value, contents: bytes) -> bytes | None:
        """Return the envelope; None if *recipient* is no public key."""
        if (shared := self.signer.agree(recipient)) is None:
            return None
        bound = encode((self.signer.public, recipient, context))
        # The nonce follows from the contents, since the engine has no randomness.
        nonce_key = keyed_hash(shared, "envelope-nonce")
        nonce = keyed_hash(nonce_key, "box-nonce", bound + contents)[:_NONCE_BYTES]
        key = keyed_hash(shared, "envelope")
        return nonce + crypto_aead_xchacha20poly1305_ietf_encrypt(contents, bound, nonce, key)

    def open(self, sender: NodeKey, context: Value, envelope: bytes) -> bytes | None:
        """Return the contents; None unless *sender* has closed it for this node and *context*."""
        if len(envelope) < OVERHEAD_BYTES or (shared := self.signer.agree(sender)) is None:
            return None
        bound = encode((sender, self.signer.public, context))
        nonce, cipher = envelope[:_NONCE_BYTES], envelope[_NONCE_BYTES:]
        key = keyed_hash(shared, "envelope")
        try:
            return crypto_aead_xchacha20poly1305_ietf_decrypt(cipher, bound, nonce, key)
        except CryptoError:
            return None
