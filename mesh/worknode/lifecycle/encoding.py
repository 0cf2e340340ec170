"""
How facts are stored: each is the list `[kind, seen, about, data]` in a hidden log.

Any member may have written `data`, so a value of the wrong type reads as absent.
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Callable, Iterator, Mapping
from enum import IntEnum
from typing import Final, NamedTuple

from capability.ids import NodeKey
from capability.ops import NS_APPROVAL, NS_PLAN, NS_WORK
from capability.values import TAG_LIST, Value
from crdt.cells import LOG, Dot, DotCell, dot_entry
from crdt.codec import encode_valid
from mesh.worknode.lifecycle import facts
from mesh.worknode.lifecycle.delivery import OVERRIDE, REVIEWED
from mesh.worknode.lifecycle.facts import PREFIX_BYTES, Fact
from mesh.worknode.lifecycle.goals import subtasks_in
from mesh.worknode.state.record import Worknode
from mesh.worknode.state.task_state import CANCELLED, COMPLETED, FREE, EntryOrder
from mesh.worknode.syntax.text import Json, from_json, to_json

HISTORY: Final = "_history"
LOGS: Final = tuple((ns, HISTORY, LOG) for ns in (NS_WORK, NS_APPROVAL, NS_PLAN))
#: The key of an approval by a reviewer who was shown that the old tests fail.
TESTS_REASON: Final = "tests_reason"
_SEEN: Final = struct.Struct(f">{PREFIX_BYTES}sQ")
_KEY_BYTES: Final = 16


class Kind(IntEnum):
    """The stored numbers. Add none: the last release would skip the fact, and wait for ever."""

    MIRRORED = 0
    DELIVERED = 1
    REVIEWED = 2
    HELD = 3
    RETURNED = 4
    ACCEPTED = 5
    DECIDED = 6
    DROPPED = 7
    UNDONE = 8
    PLANNED = 9
    JUDGED = 10
    SETTLED = 11


#: The kinds that count in each log, so that a fact needs the same permission as its register.
_KINDS: Final[Mapping[int, frozenset[Kind]]] = {
    NS_WORK: frozenset(Kind) - {Kind.REVIEWED, Kind.PLANNED},
    NS_APPROVAL: frozenset({Kind.REVIEWED, Kind.ACCEPTED}),
    NS_PLAN: frozenset({Kind.PLANNED, Kind.JUDGED}),
}


class Header(NamedTuple):
    """The fields of `Fact`, with which every kind begins."""

    hlc: int
    author: NodeKey
    dot: Dot
    about: bytes = b""
    seen: Mapping[bytes, int] | None = None


def key_of(document: Value) -> bytes:
    """Return a delivery's key. It is a digest, so that no approval covers another commit."""
    return hashlib.blake2b(encode_valid(document), digest_size=_KEY_BYTES).digest()


def member(pairs: Value, name: str) -> Value:
    """Return one value of a stored object, as it is stored."""
    for pair in pairs if isinstance(pairs, tuple) else ():
        if isinstance(pair, tuple) and len(pair) == 2 and pair[0] == name:
            return pair[1]
    return None


def encode_fact(kind: Kind, seen: Mapping[bytes, int], about: bytes, data: Json) -> Value:
    vector = b"".join(_SEEN.pack(*item) for item in sorted(seen.items()))
    return TAG_LIST, int(kind), vector, about, from_json(data)


def stored_facts(record: Worknode, order: EntryOrder) -> Iterator[Fact]:
    """Yield the well-formed facts of a task, in any order."""
    for log in LOGS:
        cell = record.cells.get(log)
        ns = log[0]
        for dot, (hlc, value) in cell.dots.items() if isinstance(cell, DotCell) else ():
            match value:
                case (_, int(kind), bytes(vector), bytes(about), pairs, *_) if (
                    kind in _KINDS[ns]
                    and not len(vector) % _SEEN.size
                    and isinstance(data := to_json(pairs), dict)
                ):
                    key = key_of(member(pairs, "document")) if kind == Kind.DELIVERED else about
                    author = order(dot_entry(dot))[0]
                    seen = dict(_SEEN.iter_unpack(vector))
                    yield decode_fact(Header(hlc, author, dot, key, seen), ns, Kind(kind), data)


def decode_fact(header: Header, ns: int, kind: Kind, data: Mapping[str, Json]) -> Fact:
    if kind is Kind.JUDGED:
        return _judgement(header, data, is_by_person=ns == NS_PLAN)
    if kind in _WITHOUT_DATA:
        return _WITHOUT_DATA[kind](*header)
    return _DECODERS[kind](header, data)


def _delivery(header: Header, data: Mapping[str, Json]) -> Fact:
    return facts.Delivered(*header, _mapping(data, "document"), _number(data, "round"))


def _hold(header: Header, data: Mapping[str, Json]) -> Fact:
    needs, keys, files = (_texts(data, name) for name in ("needs", "keys", "files"))
    return facts.Held(*header, needs, keys, _text(data, "reason") or "", files)


def _drop(header: Header, data: Mapping[str, Json]) -> Fact:
    return facts.Dropped(*header, is_stray=bool(data.get("stray")))


def acceptance(header: Header, data: Mapping[str, Json]) -> facts.Accepted:
    landing = _mapping(data, "landing")
    return facts.Accepted(*header, landing, _number(data, "number"), data.get("carrier"))


def _review(header: Header, data: Mapping[str, Json]) -> Fact:
    name = _text(data, "name") or ""
    if data.get("rejects"):
        return facts.Rejected(*header, is_by_person=name in {REVIEWED, OVERRIDE})
    # An empty reason still says that the reviewer was shown the failure.
    reason = data.get(TESTS_REASON)
    tests_reason = reason if isinstance(reason, str) else None
    return facts.Approved(*header, name, _text(data, "by"), tests_reason)


def _decision(header: Header, data: Mapping[str, Json]) -> Fact:
    status = str(data.get("status") or "")
    reopens = _number(data, "reopens") if "reopens" in data else None
    if status in FREE:
        return facts.Queued(*header, reopens)
    if status == COMPLETED:
        return facts.Closed(*header, reopens)
    if status == CANCELLED:
        listed = data.get("finished")
        finished = frozenset(listed.split()) if isinstance(listed, str) else None
        return facts.Cancelled(*header, reopens, _text(data, "reason"), finished)
    return facts.SetAside(*header, reopens, status)


def _plan(header: Header, data: Mapping[str, Json]) -> Fact:
    if data.get("rejection") is None:
        return facts.PlanApproved(*header, subtasks_in(data))
    return facts.PlanRejected(*header, subtasks_in(data), str(data["rejection"]))


def _judgement(header: Header, data: Mapping[str, Json], *, is_by_person: bool) -> Fact:
    verdict: type[facts.Judged] = facts.NotMet
    if data.get("met") is True:
        verdict = facts.Met
    elif is_by_person:
        verdict = facts.Objected
    return verdict(
        *header,
        is_by_person=is_by_person,
        by=_text(data, "by"),
        basis=_text(data, "basis"),
        evidence=_text(data, "evidence"),
        commit=_text(data, "commit"),
        attempt=_number(data, "attempt"),
        round=_number(data, "round"),
    )


_WITHOUT_DATA: Final[Mapping[Kind, type[Fact]]] = {
    Kind.MIRRORED: facts.Mirrored,
    Kind.RETURNED: facts.Returned,
    Kind.UNDONE: facts.Undone,
    Kind.SETTLED: facts.Settled,
}
_DECODERS: Final[Mapping[Kind, Callable[[Header, Mapping[str, Json]], Fact]]] = {
    Kind.DELIVERED: _delivery,
    Kind.REVIEWED: _review,
    Kind.HELD: _hold,
    Kind.ACCEPTED: acceptance,
    Kind.DECIDED: _decision,
    Kind.DROPPED: _drop,
    Kind.PLANNED: _plan,
}


def _text(data: Mapping[str, Json], name: str) -> str | None:
    value = data.get(name)
    return value if isinstance(value, str) and value else None


def _texts(data: Mapping[str, Json], name: str) -> tuple[str, ...]:
    value = data.get(name)
    return tuple(map(str, value)) if isinstance(value, list) else ()


def _number(data: Mapping[str, Json], name: str) -> int:
    value = data.get(name)
    return value if type(value) is int else 0


def _mapping(data: Mapping[str, Json], name: str) -> Mapping[str, Json]:
    value = data.get(name)
    return value if isinstance(value, dict) else {}
