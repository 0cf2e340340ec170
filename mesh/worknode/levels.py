"""
Levels: how sure a field's value is to be before it stands, by kind and field.

A level is a register `level:KIND.FIELD`, or `level:FIELD` for all kinds, in the namespace `config`
of a place; the nearest one above a Worknode holds for it. Where voters decide, it names them, and
what they have decided stands in the Worknode's own set `_decided`, signed.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from functools import lru_cache
from heapq import nlargest
from operator import itemgetter
from typing import Final, Literal, TypeAlias, get_args

from capability.decision import Decision, checked
from capability.errors import FormError
from capability.ids import NodeKey, WorknodeId
from capability.ops import NS_CONFIG, NS_PLAIN
from capability.permit import Voters
from capability.values import TAG_LIST, Value
from crdt.cells import REGISTER, SET, CellKey, DotCell, RegisterCell
from crdt.classes import frozen
from mesh.core.writes import AddToSet, RemoveFromSet, SetRegister, Write
from mesh.worknode.store import Store

#: `local` is seen here at once and spreads now and then; `eventual` spreads at once; `consensus`
#: stands when voters have decided; `auto` is one of the last two, whichever serves now.
LevelName: TypeAlias = Literal["local", "eventual", "consensus", "auto"]
LEVELS: Final[tuple[LevelName, ...]] = get_args(LevelName)
#: What a field has of which nobody has said anything.
USUAL: Final[LevelName] = "eventual"

#: Names of the registers that say so.
LEVEL_PREFIX: Final = "level:"
#: Where a Worknode has what voters have decided about its fields.
DECISIONS: Final[CellKey] = (NS_PLAIN, "_decided", SET)
#: Groups of voters of one field: what an earlier one has decided stands until a later one does.
#: An estimate: voters rarely change.
GROUPS_MAX: Final = 4
#: Of one Worknode so many are looked at, the last ones. Honest ones are a few for each field.
SIGNED_MAX: Final = 256
#: Decisions of which the field is remembered. A guess: those that are looked at.
_FIELDS_MAX: Final = 4_096


@frozen
class Level:
    """What was said of a field at *place*; the last of *groups* decides about it now."""

    name: LevelName
    place: WorknodeId
    groups: tuple[bytes, ...] = ()

    @property
    def voters(self) -> Voters | None:
        """Who decides now; None if nobody is named."""
        try:
            return Voters.decode(self.groups[-1]) if self.groups else None
        except FormError:
            return None

    @property
    def keys(self) -> tuple[NodeKey, ...]:
        """Those of the voters."""
        return () if self.voters is None else self.voters.keys

    def to_value(self) -> Value:
        """As the register holds it."""
        return (TAG_LIST, self.name, *self.groups[-GROUPS_MAX:])


def level_from(value: Value, place: WorknodeId) -> Level | None:
    """Read what `to_value` made; None if it is nothing of the kind. Never raises."""
    if not isinstance(value, tuple) or len(value) < 2 or value[0] != TAG_LIST:
        return None
    name, *groups = value[1:]
    if name not in LEVELS:
        return None
    found = tuple(group for group in groups[-GROUPS_MAX:] if isinstance(group, bytes))
    return Level(name, place, found)


def levels_at(store: Store, place: WorknodeId) -> Iterator[tuple[str, Level]]:
    """What is said at *place*, by `KIND.FIELD` or `FIELD`."""
    record = store.worknodes.get(place)
    for (ns, name, type_code), cell in sorted((record.cells if record else {}).items()):
        if ns == NS_CONFIG and type_code == REGISTER and name.startswith(LEVEL_PREFIX):
            assert isinstance(cell, RegisterCell)
            level = level_from(cell.value, place)
            if level is not None:
                yield name.removeprefix(LEVEL_PREFIX), level


def levels_for(store: Store, node: WorknodeId, kind: str) -> dict[str, Level]:
    """What holds for the fields of *node*, by name, where anything was said. Cost: O(depth)."""
    found: dict[str, Level] = {}
    place: WorknodeId | None = node
    while place is not None:
        said, own = dict(levels_at(store, place)), f"{kind}."
        for name in sorted(said, key=lambda name: not name.startswith(own)):
            field = name.removeprefix(own)
            if "." not in field:
                found.setdefault(field, said[name])
        place = store.parent(place)
    return found


def level_of(store: Store, node: WorknodeId, name: str, *, kind: str | None = None) -> Level | None:
    """
    What holds for the field *name* of *node*; None if nobody has said anything.

    Args:
        store: Where it is looked up.
        node: A Worknode, or the place where one of this *kind* is to be born.
        name: Of the field.
        kind: That of *node*, if it is known.

    Cost: O(depth).
    """
    if kind is None:
        creation = store.creation(node)
        kind = "" if creation is None else creation[1].kind
    keys = [(NS_CONFIG, f"{LEVEL_PREFIX}{each}", REGISTER) for each in (f"{kind}.{name}", name)]
    place: WorknodeId | None = node
    while place is not None:
        record = store.worknodes.get(place)
        for key in keys if record is not None else ():
            cell = record.cells.get(key) if record is not None else None
            level = level_from(cell.value, place) if isinstance(cell, RegisterCell) else None
            if level is not None:
                return level
        place = store.parent(place)
    return None


def standing(store: Store, node: WorknodeId, level: Level, ns: int, name: str) -> Decision | None:
    """The last decision about a field that a majority of its voters has signed."""
    found = _standing(store, node, level, ns, name)
    return None if found is None else found[1]


def seen(store: Store, node: WorknodeId, level: Level, ns: int, name: str) -> int:
    """Which decision of those who decide now is the last that is known here; 0: none."""
    found = _standing(store, node, level, ns, name)
    return found[1].index if found is not None and found[0] == len(level.groups) - 1 else 0


def _standing(
    store: Store, node: WorknodeId, level: Level, ns: int, name: str
) -> tuple[int, Decision] | None:
    best: tuple[int, Decision] | None = None
    for data in signed(store, node, (ns, name)):
        for number, group in enumerate(level.groups):
            found = checked(group, node, data)
            if found is not None and (
                best is None or (number, found.index) > (best[0], best[1].index)
            ):
                best = number, found
    return best


def signed(store: Store, node: WorknodeId, field: tuple[int, str] | None = None) -> list[bytes]:
    """What stands in the set of *node*, of all fields or of one; whether it is valid or not."""
    record = store.worknodes.get(node)
    cell = None if record is None else record.cells.get(DECISIONS)
    values = list(cell.dots.values()) if isinstance(cell, DotCell) else []
    if len(values) > SIGNED_MAX:
        # Whoever may write there may put in what nobody has signed; the next decision clears it.
        values = nlargest(SIGNED_MAX, values, key=itemgetter(0))
    found = [value for _, value in values if isinstance(value, bytes)]
    return found if field is None else [data for data in found if _field_of(data) == field]


def published(store: Store, node: WorknodeId, level: Level, data: bytes) -> list[Write]:
    """What makes the decision *data* known to all; nothing if it is known here already."""
    decision, (ns, name, _) = Decision.decode(data), DECISIONS
    field = decision.ns, decision.name
    if seen(store, node, level, *field) >= decision.index:
        return []
    return [
        # Versions that know no decisions show this.
        SetRegister(node, *field, decision.value),
        AddToSet(node, ns, name, data),
        *(RemoveFromSet(node, ns, name, before) for before in signed(store, node, field)),
    ]


def decided(store: Store, node: WorknodeId) -> Mapping[tuple[int, str], Value]:
    """What stands in those fields of *node* about which voters have decided, and still do."""
    found: dict[tuple[int, str], Value] = {}
    for field in {_field_of(data) for data in signed(store, node)} - {None}:
        assert field is not None, "those are left out"
        level = level_of(store, node, field[1])
        if level is not None and level.name == "consensus":
            decision = standing(store, node, level, *field)
            if decision is not None:
                found[field] = decision.value
    return found


@lru_cache(maxsize=_FIELDS_MAX)
def _field_of(data: bytes) -> tuple[int, str] | None:
    try:
        decision = Decision.decode(data)
    except FormError:
        return None
    return decision.ns, decision.name
