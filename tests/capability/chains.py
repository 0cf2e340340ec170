"""A naive reference implementation of grant chain validation, used by `oracle`."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from functools import cache
from itertools import pairwise

from attrs import frozen

from capability import bodies as b
from capability.bodies import Grant, Pin, decode_grant, decode_pin
from capability.entry import (
    KIND_ADOPT,
    KIND_GRANT,
    KIND_PIN,
    KIND_REVOKE,
    KIND_ROTATE,
    KIND_SEAL,
    Entry,
    Header,
)
from capability.errors import FormError
from capability.ids import root_worknode, worknode_id
from capability.limits import CHAIN_DEPTH_MAX, NEVER_MS
from capability.permissions import ALL, DELEGATE
from capability.reserved import Adopt, Cut, Rotate, decode_adopt, decode_cut, decode_rotate
from capability.verdict import Verdict

Chain = tuple[Entry, ...]
Row = tuple[int, bytes, bytes]

VOID, UNDECIDED = Verdict.VOID, Verdict.UNDECIDED
CUTS = {KIND_REVOKE, KIND_SEAL}
DIRECT = {b.CAVEAT_CHILD_PERMS, b.CAVEAT_GRANTS, b.CAVEAT_ISSUE_BEFORE}


@frozen
class Result:
    """The expected results for a set of entries. Only the required entries affect them."""

    held: frozenset[bytes]
    required: frozenset[bytes]
    counted: frozenset[bytes]
    introduced: frozenset[bytes]
    verdicts: dict[bytes, Verdict]
    #: For each entry that is valid only through an adoption: that adoption.
    adopted: dict[bytes, Entry]
    rows: dict[tuple[bytes, int], Row]


@cache
def _decoded(kind: int, body: bytes) -> Grant | Pin | Cut | Adopt | Rotate | None:
    try:
        if kind == KIND_ROTATE:
            return decode_rotate(body)
        if kind == KIND_ADOPT:
            return decode_adopt(body)
        if kind in CUTS:
            return decode_cut(body)
        return decode_grant(body) if kind == KIND_GRANT else decode_pin(body)
    except FormError:
        return None


def grant_of(entry: Entry) -> Grant | None:
    found = _decoded(KIND_GRANT, entry.body) if entry.header.kind == KIND_GRANT else None
    return found if isinstance(found, Grant) else None


def pin_of(entry: Entry) -> Pin | None:
    found = _decoded(KIND_PIN, entry.body) if entry.header.kind == KIND_PIN else None
    return found if isinstance(found, Pin) else None


def cut_of(entry: Entry) -> Cut | None:
    found = _decoded(entry.header.kind, entry.body) if entry.header.kind in CUTS else None
    return found if isinstance(found, Cut) and not found.base_pins else None


def rotate_of(entry: Entry) -> Rotate | None:
    kind = entry.header.kind
    found = _decoded(KIND_ROTATE, entry.body) if kind == KIND_ROTATE else None
    return found if isinstance(found, Rotate) else None


def rotations(held: Iterable[Entry], kept: Collection[bytes]) -> list[Entry]:
    """Return the well-formed key rotations signed by one of the keys *kept*, by seq."""
    signed = [
        entry
        for entry in held
        if (body := rotate_of(entry)) is not None
        and body.roots == (entry.header.author,)
        and not entry.header.leaf
        and entry.header.author in kept
    ]
    return sorted(signed, key=lambda entry: entry.header.seq)


def adopt_of(entry: Entry) -> Adopt | None:
    kind = entry.header.kind
    found = _decoded(KIND_ADOPT, entry.body) if kind == KIND_ADOPT else None
    return found if isinstance(found, Adopt) else None


def chain_to(
    mesh_id: bytes, held: dict[bytes, Entry], roots: Collection[bytes], leaf: bytes
) -> Chain | Verdict:
    """Return the grants from the root to *leaf*; VOID if invalid, UNDECIDED if one is missing."""
    links: list[Entry] = []
    here = leaf
    while here:
        entry = held.get(here)
        if entry is None or entry.header.kind != KIND_GRANT:
            # A visibly invalid link stays invalid, whatever its missing ancestors are.
            return VOID if _seen_bad(links, None) else UNDECIDED
        links.insert(0, entry)
        if grant_of(entry) is None:
            return VOID
        here = entry.header.leaf
    if not links or links[0].header.author not in roots or _seen_bad(links, mesh_id):
        return VOID if links else ()
    return tuple(links)


def _seen_bad(links: list[Entry], mesh_id: bytes | None) -> bool:
    """Whether a grant has the wrong issuer or, if the root is known, exceeds its parent."""
    for above, below in pairwise(links):
        if grant(above).audience != below.header.author:
            return True
    if mesh_id is None:
        return False
    return any(_too_wide(mesh_id, links[: depth + 1]) for depth in range(len(links)))


def grant(entry: Entry) -> Grant:
    grant = grant_of(entry)
    assert grant is not None
    return grant


def paths(mesh_id: bytes, links: Collection[Entry]) -> list[list[bytes]] | None:
    """Return the path of Worknodes from the root to each scope of the chain's last grant."""
    paths = [[root_worknode(mesh_id)]]
    for link in links:
        new = []
        for scope in grant(link).scopes:
            if scope.parent_scope >= len(paths):
                return None
            path = list(paths[scope.parent_scope])
            for key_class, key in scope.steps:
                path.append(worknode_id(path[-1], key_class, key))
            if path[-1] != scope.id:
                return None
            new.append(path)
        paths = new
    return paths


def _too_wide(mesh_id: bytes, links: list[Entry]) -> bool:
    """Whether the last grant of a chain allows more than its parents do."""
    *above, entry = links
    child = grant(entry)
    parents = [grant(link) for link in above]
    perms = parents[-1].perms if parents else ALL
    depths = [CHAIN_DEPTH_MAX, *(parent.max_depth for parent in parents)]
    times = [(parent.nbf_ms, parent.exp_ms) for parent in parents] or [(0, NEVER_MS)]
    caveats = [pair for grant in (*parents, child) for pair in grant.caveats]
    ms = entry.header.hlc >> 16
    wrong = [
        not perms & DELEGATE,
        bool(child.perms & ~perms),
        len(links) > min(depths),
        child.max_depth > min(depths),
        child.nbf_ms < max(nbf for nbf, _ in times),
        child.exp_ms > min(exp for _, exp in times),
        paths(mesh_id, links) is None,
        any(
            key == b.CAVEAT_DEPTH and type(value) is int and len(links) > value
            for key, value in caveats
        ),
        acts_barred(parents),
        child.akind == b.SESSION
        and (child.audience != entry.header.author or child.caveat(b.CAVEAT_SESSION) is None),
    ]
    for key, value in parents[-1].caveats if parents else ():
        if type(value) is not int:
            continue
        if key == b.CAVEAT_CHILD_PERMS:
            wrong.append(child.perms | value != value)
        if key == b.CAVEAT_GRANTS:
            wrong.append(entry.header.seq > value)
        if key == b.CAVEAT_ISSUE_BEFORE:
            wrong.append(ms >= value)
    return any(wrong)


def acts_barred(grants: Iterable[Grant]) -> bool:
    """Whether a condition of these grants forbids issuing, revoking and pinning under them."""
    numbers = {b.CAVEAT_SEQ, b.CAVEAT_DEPTH, *DIRECT}
    lists = {b.CAVEAT_OPS: int, b.CAVEAT_FIELDS: str}
    for key, value in (pair for grant in grants for pair in grant.caveats):
        listed = isinstance(value, tuple) and {type(item) for item in value} <= {lists.get(key)}
        if not (
            (key in numbers and type(value) is int and value >= 0) or (key in lists and listed)
        ):
            return True
    return False


def follows(mesh_id: bytes, header: Header, held: dict[bytes, Entry]) -> bool:
    """Whether an entry's predecessor in its author's log is among the stored entries, *held*."""
    genesis = held[mesh_id].header
    if header.seq == 1:
        founding = (header.author, header.lane) == (genesis.author, genesis.lane)
        return header.prev == mesh_id and not founding
    before = held.get(header.prev)
    return (
        before is not None
        and (before.header.author, before.header.lane) == (header.author, header.lane)
        and before.header.seq == header.seq - 1
        and before.header.hlc < header.hlc
    )
