"""Rules shared by both stores: event trimming and checksums."""

from __future__ import annotations

import hashlib
import zlib
from typing import Final

from mesh.core import limits

#: Events are trimmed only when they exceed their limit by this fraction, not on every commit.
TRIM_SLACK_DIVISOR: Final = 10
CHECKSUM_BYTES: Final = 32
#: Size of a snapshot's CRC, which takes a sixth of the time of BLAKE2b on up to fifty megabytes.
_CRC_BYTES: Final = 4

_SNAPSHOT_DOMAIN: Final = b"worknode-mesh/v1/snapshot\0"


def events_kept_from(first: int, last: int) -> int | None:
    """Return the oldest event number to keep of *first*..*last*; None if no trimming is due."""
    events_max = limits.EVENTS_KEPT_MAX
    if last - first + 1 <= events_max + events_max // TRIM_SLACK_DIVISOR:
        return None
    return last - events_max + 1


def snapshot_checksum(n: int, data: bytes) -> bytes:
    """Return the CRC-32 of a snapshot's log position and data."""
    return zlib.crc32(data, zlib.crc32(n.to_bytes(8, "big"))).to_bytes(_CRC_BYTES, "big")


def is_undamaged(n: int, data: bytes, checksum: object) -> bool:
    """Whether a snapshot's log position *n* and *data* match its stored checksum."""
    is_quick = isinstance(checksum, bytes) and len(checksum) == _CRC_BYTES
    # Earlier versions used the BLAKE2b checksum.
    return checksum == (snapshot_checksum if is_quick else bundle_checksum)(n, data)


def bundle_checksum(n: int, data: bytes) -> bytes:
    """Return the BLAKE2b checksum of compressed log entries and their first entry's number."""
    hashed = hashlib.blake2b(_SNAPSHOT_DOMAIN, digest_size=CHECKSUM_BYTES)
    hashed.update(n.to_bytes(8, "big"))
    hashed.update(data)
    return hashed.digest()
