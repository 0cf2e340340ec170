"""
The body of a data entry: tables of references, items and names, and the ops.

`decode_data` validates the tables. `parse_op` validates each op separately, so a malformed op, or
one from a later version, is stored without effect and does not invalidate the others.

Source: docs/development/formats/log.md §Data body, §Operations.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Final, cast

from capability import ops
from capability.columns import Registers, registers
from capability.errors import FormError
from capability.form import Value, array, binary, encode_body, fixed, record, text, unsigned
from capability.ids import (
    CLASS_OWN,
    CLASS_SHARED,
    ID_BYTES,
    NONCE_BYTES,
    WORKNODE_BYTES,
    WorknodeId,
    worknode_id,
)
from capability.keys import PUBLIC_BYTES
from capability.limits import (
    BODY_BYTES_MAX,
    CITES_MAX,
    DEPTH_MAX,
    HEADS_MAX,
    INT_MAX,
    KEY_BYTES_MAX,
    KILLS_MAX,
    NAME_BYTES_MAX,
    NAMES_MAX,
    NODES_MAX,
    OPS_MAX,
    POSITION_BYTES_MAX,
    REFS_MAX,
)
from capability.ops import (
    MODE_CONSENSUS,
    NS_CONFIG,
    Append,
    Create,
    Increment,
    Move,
    MultiValue,
    Op,
    Payload,
    Register,
    SetAdd,
    SetRemove,
    WireDot,
)
from capability.tree_keys import ItemKey
from capability.values import check_value
from crdt.classes import field, statically_frozen
from crdt.codec import check, encode, unpack
from crdt.errors import CodecError

_HEAD: Final = 4
_OPS_AT: Final = 6
#: A body with fewer operations gains nothing from `columns`, and is parsed as it is decoded.
COLUMN_OPS_MIN = 8

_Rest = tuple[Value, ...]


@statically_frozen
class Data:
    """
    The body of a data entry: its tables and unparsed *ops*.

    The first *nheads* of *refs* are heads that the author had seen, and only establish causal
    order. *session* is empty for the node itself. *frontier* is empty, or the author's frontier
    root when it signed.
    """

    session: bytes
    refs: tuple[bytes, ...]
    nheads: int
    frontier: bytes
    nodes: tuple[WorknodeId, ...]
    names: tuple[str, ...]
    ops: tuple[Value, ...]
    #: The plain register writes among the ops, as columns.
    registers: Registers | None = field(default=None, eq=False, repr=False)
    #: Cached results of `parse_op`, for a body with many readers; see `parsed`.
    parsed: tuple[Op | None, ...] | None = field(default=None, eq=False, repr=False)
    #: For an encrypted body: the key of each operation's box, or None where that did not open.
    keys: tuple[ItemKey | None, ...] | None = field(default=None, eq=False, repr=False)

    def others(self) -> list[int]:
        """Return the indexes of the operations that are not simple last-writer-wins writes."""
        if self.registers is None:
            return list(range(len(self.ops)))
        plain = frozenset(self.registers.indexes)
        return [] if self.registers.are_all else [i for i in range(len(self.ops)) if i not in plain]


def decode_data(body: bytes) -> Data:
    """
    Decode a data entry's body without parsing its operations. Cost: one msgpack decode.

    Raises:
        FormError: The body is not canonical or a table is invalid. The entry has no effect.
    """
    try:
        value = unpack(body, size_max=BODY_BYTES_MAX, depth_max=DEPTH_MAX)
        columns = _columns(value)
        # Check the depth first, so that no error message prints a deeply nested value.
        proved = columns is not None and columns.are_all
        rest = cast("tuple[Value, ...]", value)[:_OPS_AT] if proved else value
        check(rest, body, depth_max=DEPTH_MAX)
    except CodecError as error:
        raise FormError(f"cannot decode the log entry's data: {error}") from error
    data = read_data(record(value, 7, "data"), columns)
    return parsed(data) if len(data.ops) < COLUMN_OPS_MIN else data


def _columns(value: Value) -> Registers | None:
    if not isinstance(value, tuple) or len(value) != 7:
        return None
    nodes, names, listed = value[4:]
    if type(listed) is not tuple or len(listed) < COLUMN_OPS_MIN:
        return None
    if not (isinstance(nodes, tuple) and isinstance(names, tuple)):
        return None
    return registers(listed, nodes=len(nodes), names=len(names))


def encode_data(data: Data) -> bytes:
    """Return the canonical body. Raises FormError if it is over a limit."""
    value = (
        data.session,
        data.refs,
        data.nheads,
        data.frontier,
        data.nodes,
        data.names,
        data.ops,
    )
    read_data(value)
    return encode_body(value, "data")


def read_data(value: tuple[Value, ...], columns: Registers | None = None) -> Data:
    """Check the seven fields of a decoded body, but not its operations. Raises FormError."""
    session, refs, nheads, frontier, nodes, names, listed = value
    if session != b"":
        fixed(session, WORKNODE_BYTES, "data session")
    if frontier != b"":
        fixed(frontier, ID_BYTES, "data frontier")
    table: tuple[bytes, ...] = _ids(refs, ID_BYTES, REFS_MAX, "data refs")
    return Data(
        session=cast(bytes, session),
        refs=table,
        nheads=unsigned(nheads, "data nheads", most=min(HEADS_MAX, len(table))),
        frontier=cast(bytes, frontier),
        nodes=_ids(nodes, WORKNODE_BYTES, NODES_MAX, "data nodes"),
        names=_names(names),
        ops=array(listed, "data ops", most=OPS_MAX),
        registers=columns,
    )


def _ids[Id: bytes](value: Value, size: int, most: int, what: str) -> tuple[Id, ...]:
    # Check sets of types and sizes instead of each item: a replay runs this for every entry.
    table = array(value, what, most=most)
    if not table:
        return ()
    if set(map(type, table)) != {bytes} or set(map(len, cast("tuple[bytes]", table))) != {size}:
        raise FormError(f"malformed {what}: expected items of {size} bytes each")
    if len(set(table)) != len(table):
        raise FormError(f"malformed {what}: duplicate item in the list of ids")
    return cast("tuple[Id, ...]", table)


def _names(value: Value) -> tuple[str, ...]:
    table = array(value, "data names", most=NAMES_MAX)
    names = tuple([text(name, "data name", most=NAME_BYTES_MAX) for name in table])
    if len(set(names)) != len(names):
        raise FormError("malformed log entry: duplicate item in its table of names")
    return names


def parse_op(data: Data, index: int) -> Op | None:
    """
    Return op number *index* of *data*, or None if it is malformed or from a later version.

    Checks everything that needs no other entry: codes, tables, limits, values, dots within this
    entry, and that a created item's id is the hash of its origin. The caller, which has the header,
    must check that `age` and negative dots refer to the past.
    """
    if data.parsed is not None:
        return data.parsed[index]
    fields = data.ops[index]
    if type(fields) is not tuple or len(fields) < _HEAD:
        return None
    code, age, at, cites = fields[:_HEAD]
    if type(code) is not int or type(age) is not int or type(at) is not int:
        return None
    parse = _PARSERS.get((code, len(fields) - _HEAD))
    if parse is None or not (0 <= age <= INT_MAX and 0 <= at < len(data.nodes)):
        return None
    node = data.nodes[at]
    try:
        dots = () if cites == () else _dots(cites, data, index, CITES_MAX)
        return Op(code, age, node, dots, parse(fields[_HEAD:], data, index, node))
    except FormError:
        return None


def padding(size: int) -> Value:
    """Return zero bytes whose encoding has *size* bytes, to stand in for a pruned operation."""
    for head, lengths in ((2, range(1 << 8)), (3, range(1 << 8, 1 << 16))):
        if size - head in lengths:
            return bytes(size - head)
    # A byte string's header grows at the lengths 2**8 and 2**16, so a few encoded sizes cannot be
    # reached. For those, wrap a shorter padding in an array, which adds one byte.
    return bytes(size - 5) if size - 5 >= 1 << 16 else (padding(size - 1),)


def is_padding(fields: Value) -> bool:
    while isinstance(fields, tuple) and len(fields) == 1:
        fields = fields[0]
    return isinstance(fields, bytes)


def parsed(data: Data) -> Data:
    """Return *data* with its operations parsed: faster to reread, 3× the memory."""
    listed = tuple([parse_op(data, index) for index in range(len(data.ops))])
    tables = data.session, data.refs, data.nheads, data.frontier, data.nodes, data.names
    return Data(*tables, data.ops, data.registers, listed, data.keys)


def _dots(value: Value, data: Data, index: int, most: int) -> tuple[WireDot, ...]:
    dots = array(value, "dots", most=most)
    refs = len(data.refs)
    before: WireDot | None = None
    for dot in dots:
        if not isinstance(dot, tuple) or len(dot) != 2:
            raise FormError("malformed operation id: expected [entry reference, operation index]")
        r, op = dot
        if type(r) is not int or not -INT_MAX <= r <= refs:
            raise FormError(f"malformed operation id: {r!r:.80} does not refer to a log entry")
        # A dot within the same entry can only refer to an earlier op.
        if type(op) is not int or not 0 <= op < (index if r == 0 else OPS_MAX):
            raise FormError(f"malformed operation id: the index {op!r:.80} is out of range")
        if before is not None and not before < (r, op):
            raise FormError("malformed list of operation ids: not strictly ascending")
        before = (r, op)
    return cast("tuple[WireDot, ...]", dots)


def _name(value: Value, data: Data) -> str:
    if type(value) is not int or not 0 <= value < len(data.names):
        raise FormError(f"malformed op name: {value!r:.80} is not in the table")
    return data.names[value]


def _field(rest: _Rest, data: Data) -> tuple[int, str]:
    ns = rest[0]
    if type(ns) is not int or not 0 <= ns <= NS_CONFIG:
        raise FormError(f"malformed op ns: {ns!r:.80} is no namespace")
    return ns, _name(rest[1], data)


def _kills(value: Value, data: Data, index: int) -> tuple[WireDot, ...]:
    return () if value == () else _dots(value, data, index, KILLS_MAX)


def _value(value: Value) -> Value:
    if type(value) is not str:
        check_value(value)
    return value


def _create(rest: _Rest, data: Data, _index: int, node: WorknodeId) -> Create:
    create = Create(
        parent=WorknodeId(fixed(rest[0], WORKNODE_BYTES, "create parent")),
        key_class=unsigned(rest[1], "create class", most=CLASS_SHARED),
        key=binary(rest[2], "create key", most=KEY_BYTES_MAX),
        kind=_name(rest[3], data),
        schema=unsigned(rest[4], "create schema"),
        mode=unsigned(rest[5], "create mode", most=MODE_CONSENSUS),
        pos=binary(rest[6], "create pos", most=POSITION_BYTES_MAX),
    )
    if create.key_class == CLASS_OWN and len(create.key) != PUBLIC_BYTES + NONCE_BYTES:
        raise FormError(
            "cannot create the item: its key must be the author's key followed by a nonce"
        )
    if worknode_id(create.parent, create.key_class, create.key) != node:
        raise FormError(
            "cannot create the item: its id is not the hash of its parent's id and its key"
        )
    return create


def _move(rest: _Rest, *_: object) -> Move:
    return Move(
        WorknodeId(fixed(rest[0], WORKNODE_BYTES, "move parent")),
        binary(rest[1], "move pos", most=POSITION_BYTES_MAX),
    )


def _integer(value: Value) -> int:
    if type(value) is not int:
        raise FormError(f"malformed counter increment: {value!r:.80} is not an integer")
    return value


def _claim(rest: _Rest, *_: object) -> Payload:
    lease_ms = unsigned(rest[1], "claim lease_ms")
    return ops.Claim(unsigned(rest[0], "claim attempt", least=1), lease_ms)


def _result(rest: _Rest, *_: object) -> Payload:
    attempt, ok = unsigned(rest[0], "result attempt", least=1), rest[1]
    if type(ok) is not bool:
        raise FormError("malformed task result: the success flag `ok` is not a boolean")
    return ops.Result(attempt, ok, _value(rest[2]))


def _attest(rest: _Rest, *_: object) -> Payload:
    return ops.Reserved(ops.OP_ATTEST, (unsigned(rest[0], "attest verdict"), _value(rest[1])))


#: (op code, number of fields after the citations) → the parser of those fields, which also gets
#: the body, the op's index and its item. Other codes belong to later versions.
_PARSERS: Final[dict[tuple[int, int], Callable[[_Rest, Data, int, WorknodeId], Payload]]] = {
    (ops.OP_CREATE, 7): _create,
    (ops.OP_MOVE, 2): _move,
    (ops.OP_REGISTER, 3): lambda it, data, _, __: Register(*_field(it, data), _value(it[2])),
    (ops.OP_MULTI_VALUE, 4): lambda it, data, index, _: MultiValue(
        *_field(it, data), _value(it[2]), _kills(it[3], data, index)
    ),
    (ops.OP_ADD, 4): lambda it, data, index, _: SetAdd(
        *_field(it, data), _value(it[2]), _kills(it[3], data, index)
    ),
    (ops.OP_REMOVE, 3): lambda it, data, index, _: SetRemove(
        *_field(it, data), _kills(it[2], data, index)
    ),
    (ops.OP_INCREMENT, 3): lambda it, data, _, __: Increment(*_field(it, data), _integer(it[2])),
    (ops.OP_APPEND, 3): lambda it, data, _, __: Append(*_field(it, data), _value(it[2])),
    (ops.OP_CLAIM, 2): _claim,
    (ops.OP_RELEASE, 1): lambda it, data, index, _: ops.Release(_kills(it[0], data, index)),
    (ops.OP_RESULT, 3): _result,
    (ops.OP_EMIT, 2): lambda it, data, _, __: ops.EmitEvent(_name(it[0], data), _value(it[1])),
    (ops.OP_ATTEST, 2): _attest,
}


def build_data(
    listed: Iterable[Op | None],
    *,
    session: bytes = b"",
    refs: tuple[bytes, ...] = (),
    nheads: int = 0,
    frontier: bytes = b"",
) -> Data:
    """
    Build the body that contains the ops *listed*, in order: the inverse of `parse_op`.

    The tables of nodes and names are sorted. Dots must already index *refs*, in ascending order.
    None stands for padding.
    """
    listed = tuple(listed)
    nodes = tuple(sorted({op.node for op in listed if op}))
    names = tuple(sorted({it for op in listed if op and (it := _name_of(op.payload)) is not None}))
    node_at = {node: at for at, node in enumerate(nodes)}
    name_at = {name: at for at, name in enumerate(names)}
    rows = tuple(
        (op.code, op.age, node_at[op.node], op.cites, *_fields(op.payload, name_at)) if op else b""
        for op in listed
    )
    return Data(session, refs, nheads, frontier, nodes, names, rows)


def encode_payload(payload: Payload) -> bytes:
    """Encode the fields of an operation after its citations, with its name in place of an index."""
    name = _name_of(payload) or ""
    return encode(_fields(payload, {name: name}))


def _name_of(payload: Payload) -> str | None:
    match payload:
        case Create(kind=name) | ops.EmitEvent(type=name):
            return name
        case Move() | ops.Claim() | ops.Release() | ops.Result() | ops.Reserved():
            return None
        case _:
            return payload.name


def _fields(payload: Payload, name_at: Mapping[str, int | str]) -> tuple[Value, ...]:
    match payload:
        case Create():
            birth = (payload.parent, payload.key_class, payload.key, name_at[payload.kind])
            return (*birth, payload.schema, payload.mode, payload.pos)
        case Move():
            return (payload.parent, payload.pos)
        case Register() | Append():
            return (payload.ns, name_at[payload.name], payload.value)
        case MultiValue() | SetAdd():
            return (payload.ns, name_at[payload.name], payload.value, payload.kills)
        case SetRemove():
            return (payload.ns, name_at[payload.name], payload.kills)
        case Increment():
            return (payload.ns, name_at[payload.name], payload.amount)
        case ops.EmitEvent():
            return (name_at[payload.type], payload.value)
        case ops.Claim() | ops.Release() | ops.Result():
            return tuple(getattr(payload, name) for name in type(payload).__match_args__)
        case ops.Reserved():
            return payload.fields


#: The body of an entry that a pruning keeps only because it is a lane's floor.
EMPTY_BODY: Final = encode_data(build_data([]))
