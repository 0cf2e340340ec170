"""
The bodies of genesis, grant and pin entries.

Each `decode_x` takes the body's bytes and raises only FormError. Each `encode` raises the same
error for a value that could not be decoded again. Rows and pairs are strictly ascending, so every
value has exactly one encoding. The other authority bodies are in `capability.reserved`.

Source: docs/development/formats/log.md §Authority bodies.
"""

from __future__ import annotations

from typing import Final

from capability.form import (
    Value,
    array,
    ascending,
    binary,
    decode_body,
    encode_body,
    fixed,
    record,
    text,
    unsigned,
)
from capability.ids import (
    CLASS_SHARED,
    DOMAIN_RECOVERY,
    ID_BYTES,
    NONCE_BYTES,
    WORKNODE_BYTES,
    ZERO_ID,
    NodeKey,
    WorknodeId,
    digest,
    worknode_id,
)
from capability.keys import PUBLIC_BYTES
from capability.limits import (
    CAVEATS_MAX,
    GENESIS_LIMITS_MAX,
    KEY_BYTES_MAX,
    LABEL_BYTES_MAX,
    NEVER_MS,
    PIN_ROWS_MAX,
    ROOTS_MAX,
    SCOPES_MAX,
    STEPS_MAX,
)
from crdt.classes import frozen

GENESIS_FORMAT: Final = 1

#: Kinds of audience: a member's own key, a ticket's bearer key, a key for one session.
MEMBER: Final = 0
JOIN: Final = 1
SESSION: Final = 2

#: Caveat keys. An unknown key denies everything, because all nodes must agree on a grant's meaning.
CAVEAT_GLOBS: Final = 1
CAVEAT_PHASES: Final = 2
CAVEAT_COMPLEXITY: Final = 3
CAVEAT_OPS: Final = 4
CAVEAT_FIELDS: Final = 5
CAVEAT_SEQ: Final = 6
CAVEAT_DEPTH: Final = 7
CAVEAT_SESSION: Final = 8
CAVEAT_CHILD_PERMS: Final = 9
CAVEAT_GRANTS: Final = 10
CAVEAT_ISSUE_BEFORE: Final = 11
CAVEAT_RUNS: Final = 12
#: The caveat of the role `runner`. Its value is the version of the rule.
RUNS_ONLY: Final = (CAVEAT_RUNS, 1)
CAVEAT_READS: Final = 13
#: The caveat with which a grant without READ lets its holder read its scopes.
READS_SCOPES: Final = (CAVEAT_READS, 1)

#: Keys of the limits in a genesis. Absent ones default to the values in `capability.limits`.
LIMIT_AUTHORITY_SEQ: Final = 1
LIMIT_VOID_SUFFIX: Final = 2
LIMIT_CHAIN_DEPTH: Final = 3

#: A seq and the id of the entry at that position.
type Tip = tuple[int, bytes]


@frozen
class Genesis:
    """
    The first entry of a mesh; its id is the mesh id.

    An entry of rank 0 needs the signatures of `m` of the `roots`. `next_roots` and `recovery` are
    commitments to keys that are kept offline, or zero if there are none.
    """

    name: str
    nonce: bytes
    roots: tuple[NodeKey, ...]
    m: int
    next_roots: bytes
    recovery: bytes
    rules: int
    features: int
    limits: tuple[tuple[int, int], ...]

    def encode(self) -> bytes:
        """Return the canonical body. Raises FormError if a field is out of range."""
        value = (
            GENESIS_FORMAT,
            self.name,
            self.nonce,
            self.roots,
            self.m,
            self.next_roots,
            self.recovery,
            self.rules,
            self.features,
            self.limits,
        )
        _genesis(value)
        return encode_body(value, "genesis")

    def is_root(self, key: NodeKey) -> bool:
        """Whether *key* is a root key or the recovery key."""
        if key in self.roots:
            return True
        return self.recovery != ZERO_ID and digest(DOMAIN_RECOVERY, key) == self.recovery

    def limit(self, key: int, default: int) -> int:
        """Return the value that the genesis sets for a limit, or *default*."""
        return next((value for known, value in self.limits if known == key), default)


def _genesis(value: tuple[Value, ...]) -> Genesis:
    unsigned(value[0], "genesis fmt", least=GENESIS_FORMAT, most=GENESIS_FORMAT)
    roots = read_roots(value[3], value[4], "genesis")
    limits = tuple(
        (unsigned(pair[0], "genesis limit"), unsigned(pair[1], "genesis limit"))
        for pair in (
            record(item, 2, "genesis limit")
            for item in array(value[9], "genesis limits", most=GENESIS_LIMITS_MAX)
        )
    )
    ascending((key for key, _ in limits), "genesis limits")
    return Genesis(
        name=text(value[1], "genesis name", most=LABEL_BYTES_MAX),
        nonce=fixed(value[2], NONCE_BYTES, "genesis nonce"),
        roots=roots,
        m=unsigned(value[4], "genesis m"),
        next_roots=fixed(value[5], ID_BYTES, "genesis next_roots"),
        recovery=fixed(value[6], ID_BYTES, "genesis recovery"),
        rules=unsigned(value[7], "genesis rules"),
        features=unsigned(value[8], "genesis features"),
        limits=limits,
    )


def decode_genesis(body: bytes) -> Genesis:
    """Decode the body of a genesis."""
    return _genesis(decode_body(body, 10, "genesis"))


def read_roots(value: Value, m: Value, what: str) -> tuple[NodeKey, ...]:
    """Decode a sorted list of root public keys, and check the signature threshold *m*."""
    keys = array(value, f"{what} roots", least=1, most=ROOTS_MAX)
    roots = tuple(NodeKey(fixed(key, PUBLIC_BYTES, f"{what} root")) for key in keys)
    ascending(roots, f"{what} roots")
    unsigned(m, f"{what} m", least=1, most=len(roots))
    return roots


@frozen
class Scope:
    """
    One subtree that a grant covers: the item *id* and everything created under it.

    *steps* are the (key class, key) pairs that lead down to *id* from scope number *parent_scope*
    of the parent grant, so containment can be checked without reading the tree. A root key has one
    scope, number 0: the whole tree.
    """

    parent_scope: int
    steps: tuple[tuple[int, bytes], ...]
    id: WorknodeId

    def reached_from(self, start: WorknodeId) -> bool:
        """Whether following the creation keys in *steps* leads from *start* down to *id*."""
        current = start
        for key_class, key in self.steps:
            current = worknode_id(current, key_class, key)
        return current == self.id

    def value(self) -> tuple[Value, ...]:
        """The wire form: [parent_scope, [[class, key]…], id]."""
        return (self.parent_scope, self.steps, self.id)


def _scope(value: Value) -> Scope:
    parent_scope, steps, target = record(value, 3, "grant scope")
    pairs = [record(step, 2, "scope step") for step in array(steps, "scope steps", most=STEPS_MAX)]
    return Scope(
        parent_scope=unsigned(parent_scope, "scope parent_scope", most=SCOPES_MAX - 1),
        steps=tuple(
            (
                unsigned(pair[0], "step class", most=CLASS_SHARED),
                binary(pair[1], "step key", most=KEY_BYTES_MAX),
            )
            for pair in pairs
        ),
        id=WorknodeId(fixed(target, WORKNODE_BYTES, "scope id")),
    )


@frozen
class Grant:
    """
    The part of its own authority that an issuer delegates to *audience*.

    *scopes* are strictly ascending by id. The parent grant is the entry's leaf. A write must meet
    all *caveats*, and an unknown one forbids it.
    """

    audience: NodeKey
    akind: int
    scopes: tuple[Scope, ...]
    perms: int
    max_depth: int
    nbf_ms: int
    exp_ms: int
    caveats: tuple[tuple[int, Value], ...]
    label: str

    def encode(self) -> bytes:
        """Serialize the grant for signing. Raises FormError if a field is out of range."""
        value = (
            self.audience,
            self.akind,
            tuple(scope.value() for scope in self.scopes),
            self.perms,
            self.max_depth,
            self.nbf_ms,
            self.exp_ms,
            self.caveats,
            self.label,
        )
        _grant(value)
        return encode_body(value, "grant")

    def caveat(self, key: int) -> Value:
        """Return the value of a caveat, or None if it is absent."""
        return next((value for known, value in self.caveats if known == key), None)


def _grant(value: tuple[Value, ...]) -> Grant:
    scopes = tuple(
        _scope(scope) for scope in array(value[2], "grant scopes", least=1, most=SCOPES_MAX)
    )
    ascending((scope.id for scope in scopes), "grant scopes")
    pairs = [
        record(pair, 2, "grant caveat")
        for pair in array(value[7], "grant caveats", most=CAVEATS_MAX)
    ]
    caveats = tuple((unsigned(key, "caveat key"), caveat) for key, caveat in pairs)
    ascending((key for key, _ in caveats), "grant caveats")
    return Grant(
        audience=NodeKey(fixed(value[0], PUBLIC_BYTES, "grant audience")),
        akind=unsigned(value[1], "grant akind", most=SESSION),
        scopes=scopes,
        perms=unsigned(value[3], "grant perms"),
        max_depth=unsigned(value[4], "grant max_depth"),
        nbf_ms=unsigned(value[5], "grant nbf_ms", most=NEVER_MS),
        exp_ms=unsigned(value[6], "grant exp_ms", most=NEVER_MS),
        caveats=caveats,
        label=text(value[8], "grant label", most=LABEL_BYTES_MAX),
    )


def decode_grant(body: bytes) -> Grant:
    """Decode a grant's body, preserving unknown caveats and permission bits."""
    return _grant(decode_body(body, 9, "grant"))


@frozen
class PinRow:
    """
    The last entries of one author's two lanes, as a pin or a cut lists them.

    In a cut, later entries are invalid, and None means that all are. In a pin, None states nothing.
    """

    author: NodeKey
    auth: Tip | None
    data: Tip | None

    def value(self) -> tuple[Value, ...]:
        """The wire form: [author, auth, data]."""
        return (self.author, self.auth, self.data)


def read_rows(value: Value, what: str) -> tuple[PinRow, ...]:
    """Decode the log heads listed in a pin or revocation, strictly ascending by author."""
    rows = tuple(_row(row, what) for row in array(value, f"{what} rows", most=PIN_ROWS_MAX))
    ascending((row.author for row in rows), f"{what} rows")
    return rows


def _row(value: Value, what: str) -> PinRow:
    author, auth, data = record(value, 3, f"{what} row")
    return PinRow(
        NodeKey(fixed(author, PUBLIC_BYTES, f"{what} author")), _tip(auth, what), _tip(data, what)
    )


def _tip(value: Value, what: str) -> Tip | None:
    if value is None:
        return None
    seq, tip = record(value, 2, f"{what} tip")
    return unsigned(seq, f"{what} tip seq", least=1), fixed(tip, ID_BYTES, f"{what} tip id")


@frozen
class Pin:
    """
    A confirmation of the tips of other authors' lanes, which selects a branch if one forks.

    A pin selects a branch only if the pin's author has authority over the lane's author.
    """

    rows: tuple[PinRow, ...]
    flags: int

    def encode(self) -> bytes:
        """Return the canonical body. Raises FormError if a row is out of order or range."""
        value = (tuple(row.value() for row in self.rows), self.flags)
        _pin(value)
        return encode_body(value, "pin")


def _pin(value: tuple[Value, ...]) -> Pin:
    return Pin(read_rows(value[0], "pin"), unsigned(value[1], "pin flags"))


def decode_pin(body: bytes) -> Pin:
    """Decode a pin: a member's signed list of the latest entries it saw in other authors' logs."""
    return _pin(decode_body(body, 2, "pin"))
