"""
A *share*: the key of one subtree in one epoch, encrypted for one recipient.

A share follows from its key and its recipient alone. So each full reader can compute it again, and
a wrong one counts as missing. Otherwise a member could hide writes from another with a wrong key.

Source: docs/development/formats/log.md §Encryption.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import batched
from typing import Final

from nacl.bindings import (
    crypto_box_easy,
    crypto_generichash_blake2b_salt_personal,
    crypto_scalarmult_base,
    crypto_sign_ed25519_pk_to_curve25519,
)
from nacl.exceptions import CryptoError

from capability.errors import CapabilityError
from capability.form import (
    Value,
    array,
    ascending,
    decode_body,
    encode_body,
    fixed,
    record,
    unsigned,
)
from capability.ids import WORKNODE_BYTES, NodeKey, WorknodeId
from capability.keys import PUBLIC_BYTES, SeedSigner, Signer
from capability.limits import AUTHORITY_SEQ_MAX, PIN_ROWS_MAX, SHARES_MAX
from capability.tree_keys import (
    EPOCH_BYTES,
    LABEL_BYTES,
    SECRET_BYTES,
    TreeKey,
    keyed_hash,
    read_labels,
)
from crdt.classes import frozen
from crdt.codec import encode

_NONCE_BYTES: Final = 24
#: What libsodium's sealed box adds: the ephemeral public key, and the authenticator.
_OVERHEAD_BYTES: Final = 32 + 16


@frozen
class Share:
    """The key of the subtree *scope*, which has *labels* in *epoch*, for *recipient*."""

    epoch: bytes
    scope: WorknodeId
    recipient: NodeKey
    labels: bytes
    cipher: bytes

    @classmethod
    def of(cls, key: TreeKey, scope: WorknodeId, recipient: NodeKey, mesh_id: bytes) -> Share:
        """Raises CapabilityError if *recipient* is no public key, as in a hostile grant."""
        row = encode((mesh_id, key.epoch, scope, recipient, key.labels))
        ephemeral = keyed_hash(key.secret, "share", row)
        public = crypto_scalarmult_base(ephemeral)
        try:
            theirs = crypto_sign_ed25519_pk_to_curve25519(recipient)
            nonce = crypto_generichash_blake2b_salt_personal(public + theirs, _NONCE_BYTES)
            cipher = crypto_box_easy(b"".join((key.secret, *key.above)), nonce, theirs, ephemeral)
        except CryptoError as error:
            raise CapabilityError(f"{recipient.hex()[:8]} is not a public key") from error
        return cls(key.epoch, scope, recipient, key.labels, public + cipher)

    def open(self, recipient: Signer, mesh_id: bytes) -> TreeKey | None:
        """
        Return the key; None if the share is for another recipient, or is not the one of its key.

        A root's key is checked against the epoch. Only a full reader can check another.
        """
        if (plain := recipient.decrypt(self.cipher)) is None:
            return None
        secret, *above = map(bytes, batched(plain, SECRET_BYTES, strict=True))
        key = TreeKey(self.epoch, self.labels, secret, tuple(above))
        if not self.labels and key != TreeKey.of_root(secret, mesh_id):
            return None
        return key if self == Share.of(key, self.scope, recipient.public, mesh_id) else None


def heir_of(key: TreeKey) -> SeedSigner:
    """Return the recipient by which the holders of *key* get the subtree's earlier keys."""
    return SeedSigner(keyed_hash(key.secret, "heir"))


@frozen
class Keys:
    """
    The body of a keys entry.

    Attributes:
        current: The epoch that its author holds to be safe. Other shares are for heirs.
        seen: How far the author had read each authority lane that ends a right to read.
    """

    current: bytes
    seen: tuple[tuple[NodeKey, int], ...]
    shares: tuple[Share, ...]

    @classmethod
    def of(
        cls, current: bytes, seen: Iterable[tuple[NodeKey, int]], shares: Iterable[Share]
    ) -> Keys:
        ordered = sorted(shares, key=lambda it: (it.epoch, it.scope, it.recipient))
        return cls(current, tuple(sorted(seen)), tuple(ordered))

    def encode(self) -> bytes:
        """Return the canonical body. Raises FormError if it is over a limit."""
        rows = tuple((it.epoch, it.scope, it.recipient, it.labels, it.cipher) for it in self.shares)
        value = self.current, self.seen, rows
        _keys(value)
        return encode_body(value, "keys")


def decode_keys(body: bytes) -> Keys:
    """Decode the body of a keys entry. Raises FormError."""
    return _keys(decode_body(body, 3, "keys"))


def _keys(value: tuple[Value, ...]) -> Keys:
    current, listed, shares = value
    seen = tuple(map(_seen, array(listed, "keys seen", most=PIN_ROWS_MAX)))
    ascending((author for author, _ in seen), "keys seen")
    return Keys(fixed(current, EPOCH_BYTES, "keys current"), seen, _shares(shares))


def _seen(value: Value) -> tuple[NodeKey, int]:
    author, seq = record(value, 2, "keys seen")
    key = NodeKey(fixed(author, PUBLIC_BYTES, "keys seen author"))
    return key, unsigned(seq, "keys seen seq", least=1, most=AUTHORITY_SEQ_MAX)


def _shares(value: Value) -> tuple[Share, ...]:
    shares = tuple(map(_share, array(value, "keys", least=1, most=SHARES_MAX)))
    ascending((it.epoch + it.scope + it.recipient for it in shares), "keys")
    return shares


def _share(value: Value) -> Share:
    epoch, scope, recipient, given_labels, cipher = record(value, 5, "share")
    labels = read_labels(given_labels, "share labels")
    size = _OVERHEAD_BYTES + SECRET_BYTES * (1 + len(labels) // LABEL_BYTES)
    return Share(
        fixed(epoch, EPOCH_BYTES, "share epoch"),
        WorknodeId(fixed(scope, WORKNODE_BYTES, "share scope")),
        NodeKey(fixed(recipient, PUBLIC_BYTES, "share recipient")),
        labels,
        fixed(cipher, size, "share cipher"),
    )
