"""
The body of an encrypted data entry: runs of operations, each in a *box* with the key of one item.

The frame is public, so every node gives the entry the same verdict. A box that a node cannot open,
or that is bad, leaves gaps among the operations, and the others keep their indexes and dots.

Source: docs/development/formats/log.md §Encryption.
"""

from __future__ import annotations

import hmac
import zlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import accumulate, groupby
from typing import Final, NamedTuple

from attrs import evolve
from nacl.bindings import (
    crypto_aead_xchacha20poly1305_ietf_decrypt,
    crypto_aead_xchacha20poly1305_ietf_encrypt,
)
from nacl.exceptions import CryptoError

from capability.data_body import Data, build_data, encode_data, parse_op, read_data
from capability.entry import KIND_ENCRYPTED, Entry
from capability.errors import FormError
from capability.form import Value, array, binary, decode_body, encode_body, fixed, record, unsigned
from capability.ids import NodeKey
from capability.limits import BODY_BYTES_MAX, INFLATION_MAX, OPS_MAX
from capability.ops import Op
from capability.tree_keys import EPOCH_BYTES, ItemKey, keyed_hash, read_labels
from crdt.classes import frozen
from crdt.codec import encode

_NONCE_BYTES: Final = 24
_AUTHENTICATOR_BYTES: Final = 16
#: The first byte of a box's plain text says how the rest is packed.
_STORED: Final = b"\0"
_DEFLATED: Final = b"\1"
#: Shorter contents seldom shrink, since they are mostly ids. A guess.
_DEFLATED_BYTES_MIN: Final = 128
#: The header of an array of six fields. A plain body has seven.
_FIRST_BYTE: Final = b"\x96"


class Position(NamedTuple):
    """The entry that a box belongs to. In any other, it does not open."""

    mesh_id: bytes
    author: NodeKey
    seq: int


@frozen
class Box:
    """*count* consecutive operations, encrypted with the key of the item that has *labels*."""

    count: int
    labels: bytes
    nonce: bytes
    cipher: bytes


@frozen
class Encrypted:
    """An encrypted body. Its *frame* has the session and the references, and no operations."""

    frame: Data
    epoch: bytes
    boxes: tuple[Box, ...]

    def encode(self) -> bytes:
        """Return the canonical body. Raises FormError if it is over a limit."""
        frame = self.frame
        boxes = tuple((box.count, box.labels, box.nonce, box.cipher) for box in self.boxes)
        value = frame.session, frame.refs, frame.nheads, frame.frontier, self.epoch, boxes
        _encrypted(value)
        return encode_body(value, "encrypted data")

    def with_firsts(self) -> Iterator[tuple[int, Box]]:
        """Yield each box with the index of its first operation."""
        firsts = accumulate((box.count for box in self.boxes), initial=0)
        return zip(firsts, self.boxes, strict=False)


@frozen
class Opened:
    """
    What one reader sees of an encrypted body, by the index of the operation.

    Attributes:
        ops: None where the operation is malformed, or its box did not open.
        keys: The key of each operation's box; None where it did not open. A rewrite must use them
            again, or it could give an operation to other readers.
        single: The body with the tables of its box, if it has only one, and that has opened.
    """

    frame: Data
    ops: tuple[Op | None, ...]
    keys: tuple[ItemKey | None, ...]
    single: Data | None

    def data(self) -> Data:
        """Return one body for all boxes. What has no effect for this reader is padding."""
        frame = self.frame
        tables = build_data(self.ops)
        head = frame.session, frame.refs, frame.nheads, frame.frontier
        return Data(*head, tables.nodes, tables.names, tables.ops, None, self.ops, self.keys)

    @property
    def plain(self) -> Data | None:
        """The body that was encrypted, if all of it has opened and can be put together."""
        if self.single is not None or None in self.ops:
            return self.single
        return self.data()


def is_encrypted(entry: Entry) -> bool:
    """Whether an entry has an encrypted body: its author's, or one that a pruning has made."""
    if entry.is_blanked:
        return entry.body.startswith(_FIRST_BYTE)
    return entry.header.kind == KIND_ENCRYPTED


def decode_encrypted(body: bytes) -> Encrypted:
    """Decode the public part of a body. Raises FormError, and the entry then has no effect."""
    return _encrypted(decode_body(body, 6, "encrypted data"))


def _encrypted(value: tuple[Value, ...]) -> Encrypted:
    *frame, epoch, listed = value
    boxes = tuple(map(_box, array(listed, "boxes", most=OPS_MAX)))
    unsigned(sum(box.count for box in boxes), "count of all boxes", most=OPS_MAX)
    return Encrypted(read_data((*frame, (), (), ())), fixed(epoch, EPOCH_BYTES, "epoch"), boxes)


def _box(value: Value) -> Box:
    count, labels, nonce, cipher = record(value, 4, "box")
    return Box(
        unsigned(count, "box count", least=1, most=OPS_MAX),
        read_labels(labels, "box labels"),
        fixed(nonce, _NONCE_BYTES, "box nonce"),
        binary(cipher, "box cipher", most=BODY_BYTES_MAX),
    )


# -- writing --------------------------------------------------------------------------------------


def encrypt_data(
    data: Data, position: Position, keys: Sequence[ItemKey | None], *, epoch: bytes
) -> Encrypted:
    """
    Put each operation of *data* into a box with its key among *keys*, which are of *epoch*.

    An operation without a key has no effect, and goes with its neighbour. With a single key, the
    box has the tables of *data* as they are. Otherwise a malformed operation becomes padding.
    """
    first = next(filter(None, keys), None)
    filled = (
        [] if first is None else [*accumulate(keys, lambda last, it: it or last, initial=first)][1:]
    )
    runs = [list(run) for _, run in groupby(range(len(filled)), filled.__getitem__)]
    boxes = []
    for run in runs:
        part = data if len(runs) == 1 and None not in keys else _part(data, run)
        boxes.append(_boxed(part, filled[run[0]], position, run[0]))
    frame = Data(data.session, data.refs, data.nheads, data.frontier, (), (), ())
    return Encrypted(frame, epoch, tuple(boxes))


def rewritten(body: Encrypted, position: Position, old: Data, new: Data) -> Encrypted:
    """Return *body*, which has opened as *old*, with the operations of *new* in the same boxes."""
    assert old.keys is not None
    boxes = []
    for first, box in body.with_firsts():
        end, key = first + box.count, old.keys[first]
        is_same = old.ops[first:end] == new.ops[first:end]
        if key is None or is_same:
            boxes.append(box)
        else:
            boxes.append(_boxed(_part(new, range(first, end)), key, position, first))
    return evolve(body, boxes=tuple(boxes))


def _part(data: Data, indexes: Iterable[int]) -> Data:
    return build_data([parse_op(data, index) for index in indexes])


def _boxed(part: Data, key: ItemKey, position: Position, first: int) -> Box:
    plain = _packed(encode_body((part.nodes, part.names, part.ops), "box"))
    return _locked(plain, key, position, first=first, count=len(part.ops))


def _packed(contents: bytes) -> bytes:
    if len(contents) >= _DEFLATED_BYTES_MIN:
        deflated = zlib.compress(contents, wbits=-zlib.MAX_WBITS)
        if len(deflated) < len(contents) <= INFLATION_MAX * len(deflated):
            return _DEFLATED + deflated
    return _STORED + contents


def _locked(plain: bytes, key: ItemKey, position: Position, *, first: int, count: int) -> Box:
    context = _context(key, position, first)
    nonce = _nonce(key, context, plain)
    cipher = crypto_aead_xchacha20poly1305_ietf_encrypt(plain, context, nonce, key.for_boxes)
    return Box(count, key.labels, nonce, cipher)


def _context(key: ItemKey, position: Position, first: int) -> bytes:
    return encode((*position, key.epoch, key.labels, first))


def _nonce(key: ItemKey, context: bytes, plain: bytes) -> bytes:
    """It follows from the text, since the engine has no randomness."""
    return keyed_hash(key.for_nonces, "box-nonce", context + plain)[:_NONCE_BYTES]


# -- reading --------------------------------------------------------------------------------------


def open_boxes(
    body: Encrypted, position: Position, key_for: Callable[[bytes], ItemKey | None]
) -> Opened:
    """
    Open the boxes for whose labels *key_for* has a key of the body's epoch. Never raises.

    The caller must still check that each operation is in the box of its item or of an ancestor.
    """
    rows: list[Value] = []
    found: list[tuple[int, ItemKey, Data]] = []
    for first, box in body.with_firsts():
        key = key_for(box.labels)
        contents = None
        if key is not None and key.epoch == body.epoch:
            contents = _contents(box, key, position, first)
        rows += [None] * box.count if contents is None else contents.ops
        if key is not None and contents is not None:
            found.append((first, key, contents))
    ops: list[Op | None] = [None] * len(rows)
    keys: list[ItemKey | None] = [None] * len(rows)
    whole = evolve(body.frame, ops=tuple(rows))
    for first, key, contents in found:
        # Dots count from the start of the entry, and all other indexes within the box.
        whole = evolve(whole, nodes=contents.nodes, names=contents.names)
        for index in range(first, first + len(contents.ops)):
            ops[index] = parse_op(whole, index)
            keys[index] = key
    is_single = len(found) == len(body.boxes) == 1
    return Opened(body.frame, tuple(ops), tuple(keys), whole if is_single else None)


def _contents(box: Box, key: ItemKey, position: Position, first: int) -> Data | None:
    # PyNaCl would raise ValueError.
    if len(box.cipher) < _AUTHENTICATOR_BYTES:
        return None
    context = _context(key, position, first)
    try:
        plain = crypto_aead_xchacha20poly1305_ietf_decrypt(
            box.cipher, context, box.nonce, key.for_boxes
        )
        # The cipher alone would let a writer make one box that opens differently under two keys.
        if not hmac.compare_digest(box.nonce, _nonce(key, context, plain)):
            return None
        contents = read_data((b"", (), 0, b"", *decode_body(_unpacked(plain), 3, "box")))
    except CryptoError, FormError:
        return None
    return contents if len(contents.ops) == box.count else None


def _unpacked(plain: bytes) -> bytes:
    codec, rest = plain[:1], plain[1:]
    if codec == _STORED:
        return rest
    if codec != _DEFLATED or not rest:
        raise FormError("malformed box: unknown codec, or no contents")
    # The limit is for each box, since readers of different boxes must agree on what is bad.
    most = min(BODY_BYTES_MAX, INFLATION_MAX * len(rest))
    inflater = zlib.decompressobj(-zlib.MAX_WBITS)
    try:
        contents = inflater.decompress(rest, most + 1)
    except zlib.error as error:
        raise FormError(f"malformed box: {error}") from error
    if len(contents) > most or not inflater.eof or inflater.unused_data:
        raise FormError(f"malformed box: expected one deflate stream of at most {most} bytes")
    return contents


def plain_body(opened: Opened) -> bytes | None:
    """Return the body that was encrypted, so that a full reader can check its signed hash."""
    try:
        return None if opened.plain is None else encode_data(opened.plain)
    except FormError:
        return None
