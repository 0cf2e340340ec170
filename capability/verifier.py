"""
The replaceable entry decoder and signature verifier of a replica.

A real node decodes and verifies everything that it receives, using libsodium. The simulator gives
all its hosts one shared verifier, which processes each entry and body only once and may use fake
signatures. There is no other reason to replace it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from capability.data_body import Data, decode_data
from capability.entry import KIND_DATA, Entry, SignedHeader, decode_entry, verify_entry
from capability.errors import FormError
from capability.keys import Verify, verify
from crdt.classes import frozen


def data_of(entry: Entry) -> Data | None:
    """Decode the body of a plain data entry; None if it is malformed or of another kind."""
    if entry.header.kind != KIND_DATA and not entry.is_blanked:
        return None
    try:
        return decode_data(entry.body)
    except FormError:
        return None


@frozen
class Verifier:
    """
    The functions with which a replica decodes and verifies entries.

    *read* raises FormError. *verify* returns whether a signature is valid and never raises. *data*
    is `data_of` or an equivalent.
    """

    read: Callable[[bytes], Entry] = decode_entry
    verify: Verify = verify
    data: Callable[[Entry], Data | None] = data_of

    def check(self, entry: Entry | SignedHeader, mesh_id: bytes) -> None:
        """Raise SignatureRefused unless the entry's author signed it for this mesh."""
        verify_entry(entry, mesh_id, by=self.verify)


#: The verifier that real nodes use.
ED25519: Final = Verifier()
