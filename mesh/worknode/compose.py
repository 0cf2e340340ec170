"""
The door's side of writing: from fields as people and programs give them to writes.

Here, and only here, schemas are enforced. Every error names the field and the value and says what
would be taken instead. Nothing is read from a replica but what the caller's *find* looks up.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final, assert_never

from capability.ids import CLASS_OWN, CLASS_SHARED, NodeKey, WorknodeId, own_key, worknode_id
from capability.limits import KEY_BYTES_MAX, NAME_BYTES_MAX
from capability.ops import NS_PLAIN
from crdt.cells import SET
from crdt.classes import frozen
from crdt.codec import encode
from mesh.core.errors import Conflict, LocalError, UsageError
from mesh.core.writes import (
    AddToSet,
    Append,
    Create,
    Increment,
    RemoveFromSet,
    SetMulti,
    SetRegister,
    Write,
)
from mesh.worknode.fuzzy_match import alternatives, nearest
from mesh.worknode.parsing import Door, integer, parse, text_of
from mesh.worknode.reading import Sight
from mesh.worknode.record import CLAIMABLE
from mesh.worknode.schema import Field, FieldType, Kind
from mesh.worknode.text import Json, node_value, to_json
from mesh.worknode.view import HIDDEN

#: A title is a line, not a text; the description has room. A guess.
TITLE_BYTES_MAX: Final = 1_024

#: Stands before the name of a field that is meant to be new.
NEW: Final = "new:"
#: Fields that change behaviour, and the kinds on which they do.
_SETTINGS: Final = {
    **dict.fromkeys(("capacity", "agents_max", "tasks_max", "depth_max"), "a swarm"),
    **dict.fromkeys(("max_retries", "max_duration", "skills"), "a task"),
    "expires_after": "a task or a swarm",
}
#: Keys of a view that are not fields, and how to change each.
_NOT_FIELDS: Final = {
    **dict.fromkeys(("parent", "under"), "--under ITEM sets the parent"),
    "kind": "the kind is fixed at creation, by --kind",
    "archived": "use `mesh archive` and `mesh unarchive`",
}
_NOTHING: Final = Sight({}, ())


@frozen
class Composed:
    """A create with its fields, and the id that the new Worknode has."""

    node: WorknodeId
    writes: tuple[Write, ...]


def shared_key(text: str) -> bytes:
    """
    The key of class shared that a text stands for: its bytes, or their hash if too long.

    Raises:
        UsageError: It is empty, as of a variable that was never set: all such would be one.
    """
    data = text.encode()
    if not data:
        raise UsageError("the key is empty", hint="give one that names this Worknode alone")
    if len(data) <= KEY_BYTES_MAX:
        return data
    return hashlib.blake2b(data, digest_size=32).digest()


# -- values -------------------------------------------------------------------------------------


def field_of(
    kind: Kind,
    name: str,
    *,
    unknown: FieldType = "register",
    held: Collection[str] = (),
    warn: Callable[[str], None] | None = None,
) -> Field:
    """
    Return the field *name* of *kind*. An open kind's undeclared fields have the type *unknown*.

    An undeclared name that resembles a declared one is probably a typo, unless the Worknode has
    it already (*held*) or it is written `new:NAME`. Writes pass *warn* and store it anyway.

    Raises:
        UsageError: The kind is closed, the name is invalid, or it is a typo and *warn* is None.
    """
    known = kind.field(name)
    if warn is not None and known is None and name in _SETTINGS:
        warn(f"{name} is a setting of {_SETTINGS[name]}; on kind {kind.name!r} it is only stored")
        name = NEW + name
    if warn is not None and known is None and name in _NOT_FIELDS:
        warn(f"{name} is only stored as a custom field; {_NOT_FIELDS[name]}")
        name = NEW + name
    if warn is not None and name == "exclusive" and kind.name in CLAIMABLE:
        warn("this field does not make a task exclusive; only `mesh create --exclusive` does")
    if known is not None:
        return known
    given, name = name, name.removeprefix(NEW)
    if (
        not name
        or name.startswith(HIDDEN)
        or not name.isprintable()
        or len(name.encode()) > NAME_BYTES_MAX
    ):
        raise UsageError(
            f"{name!r:.80} cannot be the name of a field",
            hint=f"names are printable, do not begin with {HIDDEN}, and have 1 to "
            f"{NAME_BYTES_MAX} bytes",
        )
    names = sorted(field.name for field in kind.fields)
    if not kind.open:
        raise UsageError(
            f"kind {kind.name!r} has no field {name!r}", hint=alternatives(name, names)
        )
    near = None if name in held or given != name else nearest(name, names)
    if near is not None:
        problem = f"kind {kind.name!r} has no field {name!r}"
        hint = f"did you mean {near}? For a new field write {NEW}{name}"
        if warn is None:
            raise UsageError(problem, hint=hint)
        warn(f"{problem}, so it is treated as a custom field; {hint}")
    return kind.field(name) or Field(name, unknown, "any", NS_PLAIN)


# -- writes -------------------------------------------------------------------------------------


def create_writes(
    door: Door,
    *,
    author: NodeKey,
    parent: WorknodeId,
    kind: str,
    title: str,
    fields: Mapping[str, Json] | None = None,
    key: bytes | None = None,
    nonce: bytes | None = None,
    position: bytes = b"",
    after: Iterable[WorknodeId] = (),
) -> Composed:
    """
    The writes of one create.

    Args:
        door: Kinds, time and look-up of the request.
        author: Who creates; with *nonce* part of the id.
        parent: Where it is born, for ever part of its id.
        kind: Must be known here.
        title: One line that is not empty.
        fields: First values. Of a set a list, or one text with commas between the members.
        key: A shared key: the same parent and key always give the same Worknode.
        nonce: 16 random bytes, where there is no key.
        position: Among its siblings.
        after: Worknodes that it depends on.

    Raises:
        LocalError: A value does not fit, or nobody has defined the kind.
    """
    known = door.registry.known(kind)
    if key is not None:
        node = worknode_id(parent, CLASS_SHARED, key)
    else:
        assert nonce is not None, "a create has a shared key or a nonce"
        node = worknode_id(parent, CLASS_OWN, own_key(author, nonce))
    writes: list[Write] = [
        Create(
            parent, known.name, shared_key=key, nonce=nonce, schema=known.version, position=position
        )
    ]
    writes.append(_set(field_of(known, "title"), node, checked_title(title), door))
    for name, given in (fields or {}).items():
        field = field_of(known, name, warn=door.warn)
        if field.type == "register":
            given = checked_title(given) if name == "title" else given  # noqa: PLW2901
            writes.append(_set(field, node, given, door))
        else:
            writes += [_put_in(field, node, item, door) for item in _items(field, given, door)]
    depends = field_of(known, "depends_on", unknown="set")
    writes += [AddToSet(node, depends.ns, depends.name, node_value(other)) for other in after]
    return Composed(node, tuple(writes))


def checked_title(title: Json) -> str:
    """
    A title as it is stored: one line, not empty, bounded.

    Raises:
        UsageError: It is empty, too long, or no text.
    """
    line = " ".join(text_of(title).split())
    if not line:
        raise UsageError("a title must not be empty")
    size = len(line.encode())
    if size > TITLE_BYTES_MAX:
        raise UsageError(
            f"a title of {size} bytes is longer than {TITLE_BYTES_MAX}",
            hint="put the rest into the description",
        )
    return line


def update_writes(
    door: Door,
    kind: str,
    node: WorknodeId,
    *,
    set: Mapping[str, Json] | None = None,  # noqa: A002
    add: Iterable[tuple[str, Json]] = (),
    remove: Iterable[tuple[str, Json]] = (),
    sight: Sight = _NOTHING,
) -> tuple[Write, ...]:
    """
    The writes of one update of a Worknode of *kind*.

    Args:
        door: Kinds, time and look-up of the request.
        kind: Its kind, known here or not.
        node: The Worknode.
        set: Registers and multi-values; None, or an empty text where text has no meaning, unsets.
            Of a set all its members: those that *sight* shows besides are taken out.
        add: Members of sets, amounts of counters, items of logs.
        remove: Members of sets, amounts of counters.
        sight: What it holds now.

    Raises:
        LocalError: A value does not fit its field, or the act does not fit the field's type.
    """
    known = door.registry.get(kind)
    held = [name for _, name, _ in sight.cell_keys()]
    writes: list[Write] = []
    for name, given in (set or {}).items():
        field = field_of(known, name, held=held, warn=door.warn)
        if field.type == "set":
            writes += _set_all(field, node, given, door, sight)
            continue
        if field.type not in {"register", "multi"}:
            raise UsageError(
                f"field {name!r} is a {field.type}: it is not set as a whole",
                hint=f"use --add {name}=… or --remove {name}=…",
            )
        value = checked_title(given) if name == "title" else given
        writes.append(_set(field, node, value, door))
    for name, given in add:
        field = field_of(known, name, unknown="set", held=held, warn=door.warn)
        writes += [_put_in(field, node, item, door) for item in _members(field, given, door)]
    for name, given in remove:
        field = field_of(known, name, unknown="set", held=held, warn=door.warn)
        parts = _members(field, given, door)
        # A member may have a comma in it: what is not there is taken out at no cost.
        items = parts if parts == [given] or field.value == "node" else [given, *parts]
        writes += [_take_out(field, node, item, door) for item in items]
    return tuple(writes)


def _set(field: Field, node: WorknodeId, given: Json, door: Door) -> Write:
    unset = given is None or (given == "" and field.value not in {"text", "any"})
    value = None if unset else parse(field, given, door)
    if field.type == "multi":
        return SetMulti(node, field.ns, field.name, value)
    return SetRegister(node, field.ns, field.name, value)


def refuse_other(kind: Kind, name: str, expected: Json, stands: Json, door: Door) -> None:
    """
    Refuse a change of a field that is to hold *expected*, as it was given, and shows *stands*.

    Raises:
        Conflict: It shows something else. A text that is empty is none.
    """
    field = field_of(kind, name)
    wanted = None if expected in (None, "") else to_json(parse(field, expected, door))
    if wanted != (None if stands == "" else stands):
        raise Conflict(f"{field.name} is {in_words(stands)}, not {in_words(wanted)}")


def in_words(value: Json) -> str:
    """What a field holds, for a sentence."""
    return "empty" if value in (None, "") else f"{value!r:.80}"


def _set_all(field: Field, node: WorknodeId, given: Json, door: Door, sight: Sight) -> list[Write]:
    """Make these the members of a set, and no others."""
    adds = [_put_in(field, node, item, door) for item in _items(field, given or [], door)]
    wanted = {encode(add.value) for add in adds if isinstance(add, AddToSet)}
    held = {encode(value): value for value in sight.members(field.ns, field.name, SET)}
    gone = [value for key, value in held.items() if key not in wanted]
    return [
        *(add for add in adds if isinstance(add, AddToSet) and encode(add.value) not in held),
        *(RemoveFromSet(node, field.ns, field.name, value) for value in gone),
    ]


def _items(field: Field, given: Json, door: Door) -> list[Json]:
    """First values of a field: also those of a set whose members may be anything."""
    if isinstance(given, list | tuple):
        return list(given)
    is_any = field.type == "set" and field.value == "any"
    return _split(given) if is_any else _members(field, given, door)


def _members(field: Field, given: Json, door: Door) -> list[Json]:
    """The members that one text names, with commas between them; an address is one, too."""
    if field.type != "set" or not isinstance(given, str) or "," not in given or "://" in given:
        return [given]
    if field.value == "node":
        try:
            door.find(given)
        except LocalError:
            return _split(given)
    return _split(given) if field.value == "text" else [given]


def _split(given: Json) -> list[Json]:
    if not isinstance(given, str):
        return [given]
    return [part.strip() for part in given.split(",") if part.strip()]


def _put_in(field: Field, node: WorknodeId, given: Json, door: Door) -> Write:
    match field.type:
        case "set":
            value = parse(field, given, door)
            if value == node_value(node):
                raise UsageError(f"field {field.name!r}: a Worknode cannot be linked to itself")
            return AddToSet(node, field.ns, field.name, value)
        case "log":
            return Append(node, field.ns, field.name, parse(field, given, door))
        case "counter":
            return Increment(node, field.ns, field.name, integer(field, given))
        case "multi":
            return SetMulti(node, field.ns, field.name, parse(field, given, door))
        case "register":
            raise UsageError(
                f"field {field.name!r} holds one value: nothing is added to it",
                hint=f"use --set {field.name}=…",
            )
    assert_never(field.type)


def _take_out(field: Field, node: WorknodeId, given: Json, door: Door) -> Write:
    match field.type:
        case "set":
            return RemoveFromSet(node, field.ns, field.name, parse(field, given, door))
        case "counter":
            return Increment(node, field.ns, field.name, -integer(field, given))
        case "log":
            raise UsageError(f"field {field.name!r} is a log: nothing is taken out of it")
        case "register" | "multi":
            raise UsageError(
                f"field {field.name!r} holds one value", hint=f"use --set {field.name}= to unset it"
            )
    assert_never(field.type)
