"""
The keys of an encrypted mesh, which follow the path at which an item was created, as grants do.

An *epoch* is one secret at the root. The *tree key* of an item gives those of all items below it,
and nothing above or beside it. So one key opens a subtree with its whole history. The *item key*
opens only that item's own boxes. An item's *labels* name its path, and hide the ids on it.

Source: docs/development/formats/log.md §Encryption; Grolimund et al.: Cryptree, SRDS 2006.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import cached_property
from itertools import batched
from typing import Final

from nacl.bindings import crypto_generichash_blake2b_salt_personal

from capability.errors import FormError
from capability.form import Value, binary
from capability.ids import WorknodeId, domain_of
from capability.limits import LABELS_MAX
from crdt.classes import field, frozen

SECRET_BYTES: Final = 32
EPOCH_BYTES: Final = 16
LABEL_BYTES: Final = 8


def keyed_hash(secret: bytes, use: str, data: bytes = b"") -> bytes:
    """Return 32 bytes that only a holder of *secret* can compute, and that differ for each use."""
    return crypto_generichash_blake2b_salt_personal(domain_of(use) + data, SECRET_BYTES, secret)


def read_labels(value: Value, what: str) -> bytes:
    labels = binary(value, what, most=LABELS_MAX * LABEL_BYTES)
    if len(labels) % LABEL_BYTES:
        raise FormError(f"malformed {what}: expected labels of {LABEL_BYTES} bytes each")
    return labels


@frozen
class ItemKey:
    """The key of one item's boxes, with the public names by which its readers find it."""

    epoch: bytes
    labels: bytes
    secret: bytes = field(repr=False)

    @cached_property
    def for_boxes(self) -> bytes:
        return keyed_hash(self.secret, "box")

    @cached_property
    def for_nonces(self) -> bytes:
        return keyed_hash(self.secret, "nonce")


@frozen
class TreeKey:
    """
    What the reader of one subtree holds in one epoch.

    Attributes:
        above: The item keys of the subtree's ancestors, the root's first. Their pauses and gates
            apply to the subtree.
    """

    epoch: bytes
    labels: bytes
    secret: bytes = field(repr=False)
    above: tuple[bytes, ...] = field(repr=False)

    @classmethod
    def of_root(cls, secret: bytes, mesh_id: bytes) -> TreeKey:
        """Begin an epoch with a random *secret*."""
        return cls(keyed_hash(secret, "epoch", mesh_id)[:EPOCH_BYTES], b"", secret, ())

    @cached_property
    def item_key(self) -> ItemKey:
        return ItemKey(self.epoch, self.labels, keyed_hash(self.secret, "item"))

    def below(self, path: Iterable[WorknodeId]) -> TreeKey:
        """
        Return the key of the subtree at the end of *path*, which begins with a child of this one.

        An item that is deeper than `LABELS_MAX` has the keys of its ancestor at that depth.
        """
        key = self
        for item in path:
            if len(key.above) == LABELS_MAX:
                break
            key = key._child(keyed_hash(key.secret, "label", item)[:LABEL_BYTES])
        return key

    def key_for(self, labels: bytes) -> ItemKey | None:
        """Return the key of the item with these *labels*; None if it lies beside this subtree."""
        if labels.startswith(self.labels):
            key = self
            for label in batched(labels[len(self.labels) :], LABEL_BYTES, strict=True):
                key = key._child(bytes(label))
            return key.item_key
        if self.labels.startswith(labels):
            return ItemKey(self.epoch, labels, self.above[len(labels) // LABEL_BYTES])
        return None

    def _child(self, label: bytes) -> TreeKey:
        secret = keyed_hash(self.secret, "tree", label)
        return TreeKey(self.epoch, self.labels + label, secret, (*self.above, self.item_key.secret))
