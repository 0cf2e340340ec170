"""
Consistency levels: how the writes to a field are coordinated, by subtree, kind and field.

A level is a register `level:KIND.FIELD`, or `level:FIELD` for all kinds, in the `config` namespace
of an item. The nearest ancestor's applies. For consensus it names the voters, and their signed
decisions are stored in the target item's set `_decided`.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import lru_cache
from heapq import nlargest
from operator import itemgetter
from typing import Final, Literal, get_args

from capability.decision import Decision, verify_decision
from capability.errors import FormError
from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_CONFIG, NS_PLAIN
from capability.permit import Voters
from capability.values import TAG_LIST, Value
from crdt.cells import REGISTER, SET, CellKey, DotCell, RegisterCell
from crdt.classes import frozen
from mesh.core.writes import AddToSet, RemoveFromSet, SetRegister, Write
from mesh.worknode.state.store import Store

#: `local` is visible here at once and replicated in batches; `eventual` is replicated at once;
#: `consensus` takes effect when voters have decided; `auto` chooses between the last two.
LevelName = Literal["local", "eventual", "consensus", "auto"]
LEVELS: Final[tuple[LevelName, ...]] = get_args(LevelName)
#: The level of a field that has no setting.
DEFAULT_LEVEL: Final[LevelName] = "eventual"

#: The prefix of the registers that set levels.
LEVEL_PREFIX: Final = "level:"
#: The cell with the voters' decisions about an item's fields.
DECISIONS: Final[CellKey] = (NS_PLAIN, "_decided", SET)
#: Voter groups per field. An earlier group's decision applies until a later one decides. An
#: estimate: voters rarely change.
GROUPS_MAX: Final = 4
#: The latest decisions that are read per item. Honest nodes leave a few per field.
SIGNED_MAX: Final = 256
#: Decisions whose field is cached. A guess.
_FIELDS_MAX: Final = 4_096


@frozen
class Level:
    """
    A field's consistency level, as set for the subtree *place*.

    *groups* are the encoded groups of voters, oldest first; the last is current.
    """

    name: LevelName
    place: WorknodeId
    groups: tuple[bytes, ...] = ()

    @property
    def voters(self) -> Voters | None:
        """The nodes that currently vote on writes to this field; None if there are none."""
        try:
            return Voters.decode(self.groups[-1]) if self.groups else None
        except FormError:
            return None

    @property
    def keys(self) -> tuple[NodeKey, ...]:
        """The keys of the current voters."""
        return () if self.voters is None else self.voters.keys

    def to_value(self) -> Value:
        """
        Encode the level as a register value.

        It includes the last few groups of voters, because a value that an earlier group decided
        applies until a later one decides another.
        """
        return (TAG_LIST, self.name, *self.groups[-GROUPS_MAX:])


def level_from(value: Value, defined_on: WorknodeId) -> Level | None:
    """Decode a stored consistency level; None if it is invalid. Never raises."""
    if not isinstance(value, tuple) or len(value) < 2 or value[0] != TAG_LIST:
        return None
    name, *groups = value[1:]
    if name not in LEVELS:
        return None
    valid_groups = tuple(group for group in groups[-GROUPS_MAX:] if isinstance(group, bytes))
    return Level(name, defined_on, valid_groups)


def levels_at(store: Store, node: WorknodeId) -> Iterator[tuple[str, Level]]:
    """Yield the consistency levels set directly on an item, keyed by `KIND.FIELD` or `FIELD`."""
    record = store.worknodes.get(node)
    for (ns, name, type_code), cell in sorted((record.cells if record else {}).items()):
        if ns == NS_CONFIG and type_code == REGISTER and name.startswith(LEVEL_PREFIX):
            assert isinstance(cell, RegisterCell)
            level = level_from(cell.value, node)
            if level is not None:
                yield name.removeprefix(LEVEL_PREFIX), level


def levels_for(store: Store, node: WorknodeId, kind: str) -> dict[str, Level]:
    """
    Return the consistency levels configured for an item's fields, by field name.

    The setting on the item or its nearest ancestor applies. Cost: O(depth).
    """
    levels: dict[str, Level] = {}
    ancestor: WorknodeId | None = node
    while ancestor is not None:
        configured = dict(levels_at(store, ancestor))
        own = f"{kind}."
        for name in sorted(configured, key=lambda name: not name.startswith(own)):
            field = name.removeprefix(own)
            if "." not in field:
                levels.setdefault(field, configured[name])
        ancestor = store.parent(ancestor)
    return levels


def level_of(store: Store, node: WorknodeId, name: str, *, kind: str | None = None) -> Level | None:
    """
    Return the consistency level configured for one field of an item, or None.

    The setting on the item or its nearest ancestor applies. Cost: O(depth).

    Args:
        store: The store to read.
        node: The item, or the parent of an item of this *kind* that is about to be created.
        name: The field's name.
        kind: The item's type, if the caller knows it.
    """
    if kind is None:
        creation = store.creation(node)
        kind = "" if creation is None else creation[1].kind
    keys = [
        (NS_CONFIG, f"{LEVEL_PREFIX}{key_name}", REGISTER) for key_name in (f"{kind}.{name}", name)
    ]
    ancestor: WorknodeId | None = node
    while ancestor is not None:
        record = store.worknodes.get(ancestor)
        for key in keys if record is not None else ():
            cell = record.cells.get(key) if record is not None else None
            level = level_from(cell.value, ancestor) if isinstance(cell, RegisterCell) else None
            if level is not None:
                return level
        ancestor = store.parent(ancestor)
    return None


def latest_decision(
    store: Store, node: WorknodeId, level: Level, ns: int, name: str
) -> Decision | None:
    """Return the latest value of a field that was agreed by vote, with a majority's signatures."""
    latest = _latest_decision(store, node, level, ns, name)
    return None if latest is None else latest[1]


def latest_index(store: Store, node: WorknodeId, level: Level, ns: int, name: str) -> int:
    """Return the index of the current voters' latest decision known here; 0 if none."""
    latest = _latest_decision(store, node, level, ns, name)
    return latest[1].index if latest is not None and latest[0] == len(level.groups) - 1 else 0


def _latest_decision(
    store: Store, node: WorknodeId, level: Level, ns: int, name: str
) -> tuple[int, Decision] | None:
    best: tuple[int, Decision] | None = None
    for data in stored_decisions(store, node, (ns, name)):
        for number, group in enumerate(level.groups):
            verified = verify_decision(group, node, data)
            if verified is not None and (
                best is None or (number, verified.index) > (best[0], best[1].index)
            ):
                best = number, verified
    return best


def stored_decisions(
    store: Store, node: WorknodeId, field: tuple[int, str] | None = None
) -> list[bytes]:
    """Return the voters' stored decisions about all fields or one, valid or not."""
    record = store.worknodes.get(node)
    cell = None if record is None else record.cells.get(DECISIONS)
    values = list(cell.dots.values()) if isinstance(cell, DotCell) else []
    if len(values) > SIGNED_MAX:
        # Any writer can add unsigned values. The next decision removes them.
        values = nlargest(SIGNED_MAX, values, key=itemgetter(0))
    decisions = [value for _, value in values if isinstance(value, bytes)]
    return decisions if field is None else [data for data in decisions if _field_of(data) == field]


def publish_writes(store: Store, node: WorknodeId, level: Level, data: bytes) -> list[Write]:
    """Return the writes that publish a decision; none if it is already known here."""
    decision = Decision.decode(data)
    (ns, name, _) = DECISIONS
    field = decision.ns, decision.name
    if latest_index(store, node, level, *field) >= decision.index:
        return []
    return [
        # Versions without consensus show this register.
        SetRegister(node, *field, decision.value),
        AddToSet(node, ns, name, data),
        *(RemoveFromSet(node, ns, name, before) for before in stored_decisions(store, node, field)),
    ]


def decided_values(store: Store, node: WorknodeId) -> Mapping[tuple[int, str], Value]:
    """Return the decided values of the fields of *node* that voters still control."""
    values: dict[tuple[int, str], Value] = {}
    for field in {_field_of(data) for data in stored_decisions(store, node)} - {None}:
        assert field is not None, "those are left out"
        level = level_of(store, node, field[1])
        if level is not None and level.name == "consensus":
            decision = latest_decision(store, node, level, *field)
            if decision is not None:
                values[field] = decision.value
    return values


@lru_cache(maxsize=_FIELDS_MAX)
def _field_of(data: bytes) -> tuple[int, str] | None:
    try:
        decision = Decision.decode(data)
    except FormError:
        return None
    return decision.ns, decision.name
