"""
The canonical encoding of plain values: a size-limited subset of MessagePack.

`decode(b)` succeeds exactly when `encode(decode(b)) == b`, so equal values have equal bytes and
equal hashes. Floats, maps, extensions and timestamps are excluded, because each has several
encodings of the same value.

Decoding untrusted input takes O(len(data)) memory. The C unpacker allocates an array at its
declared length as soon as it reads the header, so a kilobyte of nested headers could claim
gigabytes. The declared lengths are therefore summed first. Only if the sum is suspicious are the
headers walked in Python (`_walk_headers`), which is exact but slower.

Source: MessagePack specification, https://github.com/msgpack/msgpack/blob/master/spec.md
"""

import re
from collections.abc import Callable, Sequence
from itertools import chain
from typing import Final, NoReturn

import msgpack  # type: ignore[import-untyped]  # it ships no stubs; this module is its wrapper
from msgpack._cmsgpack import Packer  # type: ignore[import-untyped]

from crdt.errors import CodecError

__all__ = [
    "DEPTH_MAX",
    "INT_MAX",
    "INT_MIN",
    "Value",
    "check",
    "decode",
    "decode_first",
    "decode_trusted",
    "decode_unsigned",
    "encode",
    "encode_bytes",
    "encode_trusted",
    "encode_valid",
    "unpack",
]

type Value = bool | int | str | bytes | tuple[Value, ...] | None

# Symmetric, so that negation never leaves the range.
INT_MAX: Final = 2**63 - 1
INT_MIN: Final = -(2**63) + 1
#: Deepest nesting of an encoded value.
DEPTH_MAX: Final = 16

# How many array slots per input byte the C unpacker may allocate. An estimate: valid data has fewer
# slots than bytes, and the margin allows for hashes that look like headers.
_SLOTS_PER_BYTE_MAX: Final = 4
# Up to this input size, the declared array lengths are not summed. Such input makes the unpacker
# allocate at most 170 KB, no more than its deepest nesting of short arrays does.
_UNCOUNTED_BYTES_MAX: Final = 256

# Data of up to this size is first decoded as if it had only short arrays, which needs no count. The
# unpacker nests at most 1,024 deep, so it then allocates at most 2 MB.
_TRIED_BYTES_MAX: Final = 64 * 1024
_SHORT_LENGTH_MAX: Final = 256
# Up to this many items, a level's ints are checked without first searching for `_OUT_OF_RANGE`.
_CHECKED_ITEMS_MAX: Final = 256

# Up to this encoded size, `_are_plain` validates a value faster than a search for `_OUT_OF_RANGE`
# followed by `_check`.
_WALKED_BYTES_MAX: Final = 4_096

#: The greatest length that a header can declare.
_LENGTH_MAX: Final = 2**32 - 1
# If the caller accepts no longer arrays than this, the declared lengths are not summed either. The
# unpacker nests at most 1,024 deep, so it then allocates at most 41 MB.
_UNCOUNTED_LENGTH_MAX: Final = 5_000

_SCALARS: Final = frozenset({type(None), bool, int, str, bytes})
_PLAIN: Final = _SCALARS | {tuple, list}
_NO_INTS: Final = frozenset({type(None), bool, str, bytes, tuple, list})
#: The first byte and the size of the length field, for arrays of more than 15 elements.
_LONG_ARRAYS: Final = ((b"\xdc", 2), (b"\xdd", 4))
# The prefixes of a float64, an int >= 2**63 and the int -2**63. Hashes may also contain them.
_OUT_OF_RANGE: Final = re.compile(rb"\xcb|\xcf[\x80-\xff]|\xd3\x80")

# One shared packer, because creating one costs five times as much as packing a small op. Only the
# compiled packer is safe to share between threads, so it is imported by name.
_pack: Final[Callable[[object], bytes]] = Packer(autoreset=True, use_bin_type=True).pack


def encode(value: object, *, depth_max: int = DEPTH_MAX) -> bytes:
    """
    Serialize *value* as canonical MessagePack, in which equal values have equal bytes.

    Args:
        value: None, bool, int, str, bytes, or tuples and lists of them.
        depth_max: Greatest nesting of tuples; a scalar has depth 0, `()` depth 1.

    Raises:
        CodecError: *value* contains another type, an int out of range, a lone surrogate, or
            nests too deeply.
    """
    data = _pack_checked(value)
    if len(data) <= _WALKED_BYTES_MAX and _are_plain((value,), depth_max):
        return data
    _check(value, data, depth_max)
    return data


def encode_valid(value: object) -> bytes:
    """Like `encode` without its checks, for a small value whose parts were checked before."""
    return _pack_checked(value)


def encode_bytes(*parts: bytes) -> bytes:
    """Serialize byte strings as a MessagePack array, without checking their types."""
    return _pack_checked(parts)


def decode(
    data: bytes, *, size_max: int, depth_max: int = DEPTH_MAX, length_max: int = _LENGTH_MAX
) -> Value:
    """
    Decode canonical MessagePack from an untrusted source. Arrays become tuples.

    Args:
        data: Untrusted bytes.
        size_max: Greatest accepted len(data), in bytes.
        depth_max: Greatest nesting of arrays.
        length_max: Greatest accepted array length. A small value speeds up data with many
            hashes, because bytes that look like long array headers are then harmless.

    Raises:
        CodecError: *data* is not the canonical encoding of one value within the limits.
    """
    value = unpack(data, size_max=size_max, depth_max=depth_max, length_max=length_max)
    check(value, data, depth_max=depth_max)
    return value


def unpack(
    data: bytes, *, size_max: int, depth_max: int = DEPTH_MAX, length_max: int = _LENGTH_MAX
) -> Value:
    """
    Decode canonical MessagePack; the caller must validate the types, ranges and nesting.

    Raises:
        CodecError: *data* is not the canonical encoding of one value of at most *size_max* bytes.
    """
    size = len(data)
    if size > size_max:
        raise CodecError(
            f"the encoded data is too large: {size} bytes, at most {size_max} are accepted"
        )
    if size <= _UNCOUNTED_BYTES_MAX or length_max <= _UNCOUNTED_LENGTH_MAX:
        value = _unpack(data, length_max)
    else:
        value = _unpack_counted(data, depth_max, length_max)
    if _pack_checked(value) != data:
        raise CodecError(f"the {size} bytes are not in canonical MessagePack form")
    return value


def _unpack_counted(data: bytes, depth_max: int, length_max: int) -> Value:
    if len(data) <= _TRIED_BYTES_MAX:
        try:
            return _unpack(data, _SHORT_LENGTH_MAX)
        except CodecError:
            pass  # It has a long array, or is invalid. The count below tells which.
    if _declares_more_than(data, _SLOTS_PER_BYTE_MAX * len(data)):
        _walk_headers(data, depth_max)
    return _unpack(data, length_max)


def decode_unsigned(data: bytes, *, depth_max: int) -> Value:
    """
    Decode a peer's MessagePack data that need not be canonical, with limited memory use.

    Raises:
        CodecError: *data* is not MessagePack, or declares more elements than it contains.
    """
    _walk_headers(data, depth_max)
    return _unpack(data)


def encode_trusted(value: object) -> bytes:
    """Serialize a trusted value as MessagePack, without checking types and ranges."""
    # Use a new packer, since the shared one would keep a buffer of this size permanently.
    data: bytes = msgpack.packb(value)
    return data


def decode_trusted(data: bytes) -> Value:
    """
    Decode MessagePack that this program wrote and that a checksum has verified.

    Raises:
        CodecError: *data* is not MessagePack.
    """
    return _unpack(data)


def decode_first(data: bytes) -> Value:
    """
    Decode only the first item of a trusted MessagePack array, without any checks.

    Raises:
        CodecError: *data* is not a MessagePack array.
    """
    unpacker = msgpack.Unpacker(use_list=False, max_buffer_size=len(data))
    try:
        unpacker.feed(data)
        unpacker.read_array_header()
        value: Value = unpacker.unpack()
    except Exception as error:
        raise CodecError(
            f"the {len(data)} bytes are not a MessagePack array: {type(error).__name__}"
        ) from error
    return value


def check(value: Value, data: bytes, *, depth_max: int = DEPTH_MAX) -> None:
    """
    Reject a decoded value that contains floats, out-of-range ints or too much nesting.

    Raises:
        CodecError: *value*, which was unpacked from *data*, is outside the format.
    """
    if len(data) <= _WALKED_BYTES_MAX and _are_plain((value,), depth_max):
        return
    _check(value, data, depth_max)


def _pack_checked(value: object) -> bytes:
    try:
        return _pack(value)
    except (ValueError, TypeError, OverflowError, RecursionError) as error:
        raise CodecError(f"the value cannot be encoded as MessagePack: {error}") from error


def _refuse(*_: object) -> NoReturn:
    raise CodecError("MessagePack maps and extension types are not allowed in this format")


def _unpack(data: bytes, length_max: int = _LENGTH_MAX) -> Value:
    try:
        value: Value = msgpack.unpackb(
            data,
            use_list=False,
            raw=False,
            strict_map_key=True,
            object_hook=_refuse,
            ext_hook=_refuse,
            max_array_len=min(len(data), length_max),
            max_map_len=0,
            max_ext_len=0,
        )
    except CodecError:
        raise
    except Exception as error:
        # Besides its own exceptions the C unpacker raises ValueError, UnicodeDecodeError,
        # OverflowError and RecursionError. All of them mean invalid input.
        reason = f"{type(error).__name__}: {error}"[:200]
        raise CodecError(f"{len(data)} bytes are not MessagePack: {reason}") from error
    return value


def _are_plain(items: tuple[object, ...], depth_max: int) -> bool:
    """Whether all *items* are certainly valid. If not, `_check` decides, and finds the reason."""
    for item in items:
        kind = type(item)
        if kind is int:
            if not INT_MIN <= item <= INT_MAX:  # type: ignore[operator]
                return False
        elif kind is tuple:
            if not depth_max or (item and not _are_plain(item, depth_max - 1)):  # type: ignore[arg-type]
                return False
        elif kind not in _SCALARS:
            return False
    return True


def _check(value: object, data: bytes, depth_max: int) -> None:
    # Check level by level, using each level's set of types: C loops and no recursion. The ints of
    # a long level are checked only if *data* contains the prefix of an out-of-range int.
    level: Sequence[object]
    # Nearly every value is a tuple, so skip the level that would contain only that tuple.
    level, levels = (value, depth_max) if type(value) is tuple else ((value,), depth_max + 1)
    for _ in range(levels):
        kinds = set(map(type, level))
        if not kinds <= _PLAIN:
            _check_kinds(level)
            arrays = [item for item in level if isinstance(item, (tuple, list))]
        elif kinds <= _SCALARS:
            arrays = []
        else:
            arrays = [item for item in level if type(item) is tuple or type(item) is list]
        if not kinds <= _NO_INTS and (
            len(level) <= _CHECKED_ITEMS_MAX or _OUT_OF_RANGE.search(data)
        ):
            _check_ranges(level)
        if not arrays:
            return
        level = list(chain.from_iterable(arrays))
    raise CodecError(f"arrays are nested deeper than {depth_max} levels")


def _check_kinds(level: Sequence[object]) -> None:
    # Enumerations and named tuples are allowed, except ExtType, which is also a named tuple.
    for item in level:
        if isinstance(item, msgpack.ExtType) or not (
            item is None or isinstance(item, (int, str, bytes, tuple, list))
        ):
            raise CodecError(
                f"the type {type(item).__name__} is not part of the format; "
                "use None, bool, int, str, bytes, or tuples of them"
            )


def _check_ranges(level: Sequence[object]) -> None:
    numbers = [item for item in level if isinstance(item, int)]
    if min(numbers, default=0) < INT_MIN or max(numbers, default=0) > INT_MAX:
        raise CodecError(
            f"one of the integers {numbers!r:.80} is outside the supported range "
            f"{INT_MIN} .. {INT_MAX}"
        )


def _declares_more_than(data: bytes, slots: int) -> bool:
    # Count every byte that could be a long array's header, even inside strings, for an upper bound.
    # The unpacker's own stack limits arrays of up to 15 elements. `find` is faster than a regular
    # expression, and every decode runs this loop. Stop early, because in a large frame of hashes
    # every 128th byte looks like a header.
    size = len(data)
    for header, width in _LONG_ARRAYS:
        offset = data.find(header)
        while offset >= 0:
            declared = int.from_bytes(data[offset + 1 : offset + 1 + width], "big")
            if declared <= size:
                slots -= declared
                if slots < 0:
                    return True
            offset = data.find(header, offset + 1)
    return False


def _heads() -> dict[int, tuple[bool, int, int]]:
    # First byte -> (array?, bytes of length that follow, length if it is in the first byte).
    atoms = (*range(0x80), *range(0xE0, 0x100), 0xC0, 0xC2, 0xC3)
    heads = dict.fromkeys(atoms, (False, 0, 0))
    heads |= {0x90 + length: (True, 0, length) for length in range(16)}
    heads |= {0xA0 + length: (False, 0, length) for length in range(32)}
    heads |= {0xCC + power: (False, 0, 1 << power) for power in range(4)}
    heads |= {0xD0 + power: (False, 0, 1 << power) for power in range(4)}
    heads |= {0xC4 + power: (False, 1 << power, 0) for power in range(3)}
    heads |= {0xD9 + power: (False, 1 << power, 0) for power in range(3)}
    heads |= {0xDC: (True, 2, 0), 0xDD: (True, 4, 0)}
    return heads


_HEADS: Final = _heads()


def _walk_headers(data: bytes, depth_max: int) -> None:
    """
    Check that each MessagePack array has as many elements as it declares, without decoding.

    This stops a small input from making the decoder allocate huge arrays.
    """
    offset = 0
    size = len(data)
    # The number of elements that each open array still needs. At most depth_max + 1 long.
    wanted = [1]
    while wanted:
        if wanted[-1] == 0:
            wanted.pop()
            continue
        wanted[-1] -= 1
        head = _HEADS.get(data[offset]) if offset < size else None
        if head is None:
            raise CodecError(
                f"the MessagePack data is truncated or has an unsupported type "
                f"at offset {offset} of {size}"
            )
        is_array, width, length = head
        offset += 1 + width
        length += int.from_bytes(data[offset - width : offset], "big")
        if length > size - offset:
            raise CodecError(
                f"the MessagePack data declares length {length} before offset {offset}, "
                f"but has only {size} bytes in all"
            )
        if not is_array:
            offset += length
        elif len(wanted) > depth_max:
            raise CodecError(
                f"arrays are nested deeper than {depth_max} levels at offset {offset} of {size}"
            )
        else:
            wanted.append(length)
