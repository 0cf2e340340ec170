"""
The canonical encoding of lattice states and deltas, in which equal states have equal bytes.

An encoding is [kind, body], where the kind names the lattice and, for a map, that of its values.
Collections are sorted arrays. Decoding builds a normalised state and encodes it again, so it
accepts exactly the bytes that `encode_state` writes.
"""

from typing import Any, Final

from crdt.causal import CausalContext, Dot
from crdt.codec import Value, decode, encode
from crdt.counters import Counter, PNCounter
from crdt.dotstore import CausalLattice, DotFun, DotMap, DotSet
from crdt.encoded import decoded
from crdt.errors import CodecError
from crdt.lattice import Lattice
from crdt.logs import AppendLog
from crdt.maps import GMap, ORMap
from crdt.registers import LWWRegister, MVRegister
from crdt.sets import AWSet, GSet

__all__ = ["STATE_BYTES_MAX", "decode_state", "encode_state"]

#: The default limit of `decode_state`. A guess.
STATE_BYTES_MAX: Final = 16 * 1024 * 1024
#: Each level of maps adds two levels of arrays.
_DEPTH_MAX: Final = 64
_KINDS: Final[dict[type, str]] = {
    LWWRegister: "lww",
    MVRegister: "mv",
    GSet: "gset",
    AWSet: "awset",
    Counter: "counter",
    PNCounter: "pncounter",
    AppendLog: "log",
    GMap: "gmap",
    ORMap: "ormap",
}


def encode_state(state: Lattice) -> bytes:
    """Encode a state or delta. Raises CodecError if it is not a lattice of this package."""
    return encode((_kind(state), _body(state)), depth_max=_DEPTH_MAX)


def decode_state[L: Lattice](data: bytes, like: L, *, size_max: int = STATE_BYTES_MAX) -> L:
    """
    Decode untrusted *data* as a state of the same lattice as *like*.

    Raises:
        CodecError: It is too long, of another lattice, or not the encoding of a valid state.
    """
    kind, body = _row(decode(data, size_max=size_max, depth_max=_DEPTH_MAX), 2)
    if kind != _kind(like):
        raise CodecError(f"expected a state of {_kind(like)}, got {kind!r:.80}")
    state: L = _state(body, like)
    if encode_state(state) != data:
        raise CodecError(f"the state of {kind!r} is not in its canonical form")
    return state


def _kind(state: object) -> str:
    if (name := _KINDS.get(type(state))) is None:
        raise CodecError(f"{type(state).__name__} is not a lattice of this package")
    return f"{name}/{_kind(state.empty)}" if isinstance(state, GMap | ORMap) else name


def _body(state: object) -> object:
    match state:
        case LWWRegister():
            return state.stamp, state.replica, state.encoded
        case GSet():
            return sorted(state.members)
        case PNCounter():
            return sorted((replica, *totals) for replica, totals in state.totals.items())
        case AppendLog():
            return sorted((at.replica, at.counter, *item) for at, item in state.appends.items())
        case GMap():
            return [(key, _body(state.cells[key])) for key in sorted(state.cells)]
        case DotSet():
            return sorted((dot.replica, dot.counter) for dot in state.members)
        case DotFun():
            return sorted((dot.replica, dot.counter, value) for dot, value in state.cells.items())
        case DotMap():
            return [(key, _body(state.stores[key])) for key in sorted(state.stores)]
        case _:
            assert isinstance(state, CausalLattice), state
            context = state.context
            return _body(state.store), sorted(context.vector.items()), _body(DotSet(context.cloud))


def _state(body: Value, like: Any) -> Any:
    match like:
        case LWWRegister():
            stamp, replica, value = _row(body, 3)
            return (
                LWWRegister(_count(stamp), _bytes(replica), _value(value))
                if stamp
                else like.bottom()
            )
        case GSet():
            return GSet(frozenset(map(_value, _row(body))))
        case PNCounter():
            totals = {_bytes(key): (_count(up), _count(down)) for key, up, down in _rows(body, 3)}
            return PNCounter({key: pair for key, pair in totals.items() if any(pair)})
        case AppendLog():
            rows = _rows(body, 4)
            return AppendLog({_dot(row): (_int(row[2]), _value(row[3])) for row in rows})
        case GMap():
            cells = {_value(key): _state(value, like.empty) for key, value in _rows(body, 2)}
            return GMap(
                like.empty, {key: cell for key, cell in cells.items() if cell != like.empty}
            )
        case _:
            return _causal(body, like)


def _causal(body: Value, like: CausalLattice[Any]) -> CausalLattice[Any]:
    encoded_store, vector, cloud = _row(body, 3)
    seen = CausalContext({dot.replica: dot.counter for dot in map(_dot, _rows(vector, 2))})
    context = seen.join(CausalContext.of(map(_dot, _rows(cloud, 2))))
    store = _store(encoded_store, like)
    dots = list(store.dots())
    if len(set(dots)) < len(dots) or not all(dot in context for dot in dots):
        raise CodecError("a state has a dot twice, or one that its causal context lacks")
    return like.holding(store, context)


def _store(body: Value, like: CausalLattice[Any]) -> DotFun | DotMap[Any]:
    if isinstance(like, AWSet | ORMap):
        stores = {
            _value(key): _store(value, like.empty)
            if isinstance(like, ORMap)
            else DotSet(frozenset(map(_dot, _rows(value, 2))))
            for key, value in _rows(body, 2)
        }
        return DotMap({key: store for key, store in stores.items() if store})
    cells = {_dot(row): _value(row[2]) for row in _rows(body, 3)}
    for value in cells.values() if isinstance(like, Counter) else ():
        _int(decoded(value))
    return DotFun(cells)


def _row(value: Value, length: int | None = None) -> tuple[Value, ...]:
    if not isinstance(value, tuple) or length not in {None, len(value)}:
        raise CodecError(f"expected an array of {length or 'any number of'} items: {value!r:.80}")
    return value


def _rows(value: Value, length: int) -> list[tuple[Value, ...]]:
    return [_row(row, length) for row in _row(value)]


def _dot(row: tuple[Value, ...]) -> Dot:
    return Dot(_bytes(row[0]), _count(row[1], least=1))


def _int(value: Value) -> int:
    if type(value) is not int:
        raise CodecError(f"expected an integer, got {value!r:.80}")
    return value


def _count(value: Value, least: int = 0) -> int:
    if (number := _int(value)) < least:
        raise CodecError(f"expected at least {least}, got {number}")
    return number


def _bytes(value: Value) -> bytes:
    if not isinstance(value, bytes):
        raise CodecError(f"expected bytes, got {value!r:.80}")
    return value


def _value(value: Value) -> bytes:
    """Return *value* if it is the canonical encoding of a plain value."""
    decoded(data := _bytes(value))
    return data
