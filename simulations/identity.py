"""
Keys and signature schemes, and the decoder that all hosts of a simulation share.

`Ed25519` is the real scheme; each signature is verified once and the result is shared by all hosts.
`StandIn` uses a keyed hash, which it can verify because it knows all seeds. That saves 20 µs per
signature and 55 µs per verification. Inside the simulation neither can be forged, so they are
equivalent there.
"""

from __future__ import annotations

import hashlib
import hmac
from collections.abc import Callable
from typing import Final, Protocol

from attrs import define, field, frozen

from capability.boxes import is_encrypted
from capability.data_body import Data, parsed
from capability.entry import Entry, SignedHeader, decode_entry, verify_entry
from capability.ids import NodeKey
from capability.keys import SIGNATURE_BYTES, SeedSigner, Signer, verify
from capability.ops import Op
from capability.verifier import Verifier, data_of
from mesh.engine.wire import Message, Unknown, decode_message

#: Decoded messages cached for other receivers of the same bytes. A push goes to a node's links at
#: about the same time, so a few messages per host suffice.
CACHED_MESSAGES_MAX: Final = 4_096
#: Larger messages are not cached: they are responses, which have only one receiver.
CACHED_MESSAGE_BYTES_MAX: Final = 16 * 1024


def tag_of(data: bytes) -> int:
    """Return the type tag of an encoded peer message without decoding it, or -1 if it has none."""
    return data[1] if len(data) > 1 and 0x90 <= data[0] < 0xA0 and data[1] < 0x80 else -1


def seed_of(world_seed: int, name: str) -> bytes:
    """The key seed of *name* in a world."""
    return hashlib.blake2b(f"{world_seed} {name}".encode(), digest_size=32).digest()


class Scheme(Protocol):
    """A signature scheme for simulated nodes: real Ed25519, or a faster substitute."""

    def signer(self, seed: bytes) -> Signer:
        """Return a signer for the key pair derived from *seed*."""

    def verify(self, public: bytes, data: bytes, signature: bytes) -> bool:
        """Whether *signature* is a valid signature of *data* by the key *public*."""


@define(eq=False)
class Ed25519:
    """Real signatures, each verified once for all hosts."""

    _known: dict[tuple[bytes, bytes, bytes], bool] = field(factory=dict)

    def signer(self, seed: bytes) -> Signer:
        return SeedSigner(seed)

    def verify(self, public: bytes, data: bytes, signature: bytes) -> bool:
        key = (public, data, signature)
        found = self._known.get(key)
        if found is None:
            found = self._known[key] = verify(public, data, signature)
        return found


@frozen
class _StandInSigner:
    public: NodeKey
    _seed: bytes = field(repr=False)

    def sign(self, data: bytes) -> bytes:
        return _mac(self._seed, data)

    def decrypt(self, sealed_box: bytes) -> bytes | None:
        return SeedSigner(self._seed).decrypt(sealed_box)

    def agree(self, other: NodeKey) -> bytes | None:
        return SeedSigner(self._seed).agree(other)


def _mac(seed: bytes, data: bytes) -> bytes:
    return hashlib.blake2b(data, key=seed, digest_size=SIGNATURE_BYTES).digest()


@define(eq=False)
class StandIn:
    """A hash keyed with the signer's seed instead of a signature; Ed25519 for unknown keys."""

    _seeds: dict[bytes, bytes] = field(factory=dict)

    def signer(self, seed: bytes) -> Signer:
        # Use the real public key, so that ids and ordering match the real scheme.
        public = SeedSigner(seed).public
        self._seeds[public] = seed
        return _StandInSigner(public, seed)

    def verify(self, public: bytes, data: bytes, signature: bytes) -> bool:
        seed = self._seeds.get(public)
        if seed is None:
            return verify(public, data, signature)
        return hmac.compare_digest(_mac(seed, data), signature)


SCHEMES: Final[dict[str, Callable[[], Scheme]]] = {"stand-in": StandIn, "ed25519": Ed25519}


@frozen
class _CachingVerifier(Verifier):
    """Verifies an entry's signature once for all hosts that share the object."""

    checked: dict[bytes, Entry] = field(factory=dict)

    def check(self, entry: Entry | SignedHeader, mesh_id: bytes) -> None:
        if self.checked.get(entry.id) is entry:
            return
        verify_entry(entry, mesh_id, by=self.verify)
        if isinstance(entry, Entry):
            self.checked[entry.id] = entry


@define(eq=False)
class SharedDecoder:
    """A shared cache of decoded entries and messages, which are immutable."""

    scheme: Scheme
    #: In an encrypted mesh, what opens a body for the checkers. Hosts use their own keys.
    opened: Callable[[Entry], Data | None] | None = None
    _entries: dict[bytes, Entry] = field(factory=dict)
    _messages: dict[bytes, Message | Unknown] = field(factory=dict)
    _bodies: dict[bytes, Data | None] = field(factory=dict)
    _checked: dict[bytes, Entry] = field(factory=dict)

    @property
    def verifier(self) -> Verifier:
        """Return the verifier for all hosts of the world."""
        return _CachingVerifier(self.entry, self.scheme.verify, self._plain, self._checked)

    def entry(self, data: bytes) -> Entry:
        """Decode a signed entry, with caching. Raises FormError if it is malformed."""
        found = self._entries.get(data)
        if found is None:
            found = self._entries[data] = decode_entry(data)
        return found

    def operations(self, entry: Entry) -> tuple[Op | None, ...]:
        """Return the write operations in an entry, with None in place of each malformed one."""
        data = self.data(entry)
        return () if data is None or data.parsed is None else data.parsed

    def data(self, entry: Entry) -> Data | None:
        """Decode any data entry's body, else None."""
        if self.opened is not None and is_encrypted(entry):
            return self.opened(entry)
        return self._plain(entry)

    def _plain(self, entry: Entry) -> Data | None:
        """Decode a plain body, else None. The id covers the body unless it is blanked."""
        key = entry.body if entry.is_blanked else entry.id
        try:
            return self._bodies[key]
        except KeyError:
            data = data_of(entry)
            found = self._bodies[key] = None if data is None else parsed(data)
            return found

    def message(self, data: bytes, *, size_max: int) -> Message | Unknown:
        """Decode a peer message, with caching. Raises ProtocolViolation if it is malformed."""
        if len(data) > min(size_max, CACHED_MESSAGE_BYTES_MAX):
            return decode_message(data, size_max=size_max)
        found = self._messages.get(data)
        if found is None:
            found = decode_message(data, size_max=size_max)
            if len(self._messages) >= CACHED_MESSAGES_MAX:
                self._messages.clear()
            self._messages[data] = found
        return found
