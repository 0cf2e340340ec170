"""Fuzz targets for what a pruned mesh stores and sends. `wire` has the messages around them."""

from __future__ import annotations

import zlib
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from attrs import evolve

from capability import ops
from capability.data_body import build_data, decode_data, encode_data, parse_op
from capability.entry import decode_entry
from capability.errors import FormError
from capability.ids import WorknodeId
from capability.keys import SeedSigner
from capability.pruning import Manifest, Order, PrunedKeys, Pruning, decode_manifest, decode_pruning
from crdt.codec import encode
from crdt.errors import CodecError
from mesh.replica.pruning.blanking import EMPTY_BODY
from mesh.replica.pruning.exchange import read_kept
from mesh.replica.write.stubs import read_stubs, stubs_record
from mesh.storage.bundles import pack_entries, unpack_entries
from tests.fuzz.decoders import data_entries, equal
from tests.fuzz.target import Target

_KEEPER: Final = SeedSigner(bytes(32))
_A, _B = b"a" * 32, b"b" * 32
_MANIFEST: Final = Manifest(
    horizon_ms=1_000,
    floors={(_KEEPER.public, 0): (1, _A), (_KEEPER.public, 1): (300, _B)},
    departed={(SeedSigner(_A).public, 1): (2, _B)},
    kept=_A + _B,
    blanked={_B: _A},
    keys=PrunedKeys(_A[:16] + _B[:16]),
    seen={_B: {_KEEPER.public: 300}},
    notes={"spending": b"\x90"},
)


def _manifest(data: bytes) -> None:
    with suppress(FormError):
        equal(decode_manifest(data).encode(), data, "a manifest encoded again")


def _pruning(data: bytes) -> None:
    with suppress(FormError):
        equal(decode_pruning(data).encode(), data, "a stored pruning encoded again")


def _pruning_seeds() -> Iterator[bytes]:
    order = Order.sign(_KEEPER, _A, _MANIFEST.encode(), generation=3, at_ms=2_000)
    yield Pruning(order, _MANIFEST).encode()


def _kept(data: bytes) -> None:
    """Fuzz the content of an answer, which is compressed here."""
    with suppress(FormError):
        parts = read_kept((1, zlib.compress(data, 1))).parts
        equal(encode(parts), data, "an answer encoded again")
        for part in parts:
            equal(decode_entry(part, may_be_blanked=True).encode(), part, "a kept entry")


def _kept_seeds() -> Iterator[bytes]:
    for entry in data_entries():
        yield encode((entry.encode(), evolve(entry, body=EMPTY_BODY).encode()))


def _stubs(data: bytes) -> None:
    try:
        bodies = read_stubs(data)
    except CodecError, FormError:
        return
    # The writer parses them in every batch, where an error would stop the node.
    for body in bodies:
        parse_op(decode_data(body), 0)


def _stubs_seeds() -> Iterator[bytes]:
    title = ops.Op(ops.OP_REGISTER, 7, WorknodeId(_A[:16]), (), ops.Register(0, "title", "a task"))
    yield stubs_record([encode_data(build_data([title]))] * 2).value
    yield stubs_record([EMPTY_BODY]).value


def _bundle(data: bytes) -> None:
    """Fuzz the columns of a bundle of two entries, which are compressed here."""
    with suppress(ValueError):
        equal(len(unpack_entries(bytes(128) + zlib.compress(data, 1), 2)), 2, "entries")


def _bundle_seeds() -> Iterator[bytes]:
    entry = data_entries()[0]
    blanked = evolve(entry, body=EMPTY_BODY, is_blanked=True)
    yield zlib.decompress(pack_entries([blanked, entry])[128:])


#: The compressor's own tables take 300 kB.
_WITH_ZLIB: Final = (1024 * 1024, 100)
TARGETS: Final = (
    Target("manifest", _manifest, lambda: [_MANIFEST.encode()]),
    Target("pruning", _pruning, _pruning_seeds, is_packed=False),
    Target("kept", _kept, _kept_seeds, memory=_WITH_ZLIB),
    Target("stubs", _stubs, _stubs_seeds),
    Target("bundle", _bundle, _bundle_seeds, memory=_WITH_ZLIB),
)
