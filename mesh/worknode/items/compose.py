"""
Composing writes: converts the field values in a request into validated writes.

Schemas are enforced here and nowhere else. Every error names the field and the value, and says what
would be accepted. The replica is read only through the caller's *find*.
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
from mesh.core.errors import Conflict, LocalError, Mistake, UsageError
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
from mesh.worknode.items.parsing import ParseContext, integer, parse, text_of
from mesh.worknode.items.schema import Field, FieldType, Kind
from mesh.worknode.items.view import HIDDEN
from mesh.worknode.lookup.reading import FieldReader
from mesh.worknode.state.record import CLAIMABLE
from mesh.worknode.syntax.fuzzy_match import alternatives, is_misspelling, nearest
from mesh.worknode.syntax.text import Json, node_value, to_json

#: A title is one line; longer text belongs in the description. A guess.
TITLE_BYTES_MAX: Final = 1_024
#: The size of a key that was too long, and has been replaced by its digest.
HASHED_KEY_BYTES: Final = 32

#: The prefix that marks a field name as deliberately new.
NEW: Final = "new:"
#: Fields that change behaviour, and the kinds on which they do.
_SETTINGS: Final = {
    **dict.fromkeys(("capacity", "agents_max", "tasks_max", "depth_max"), "a swarm"),
    **dict.fromkeys(("when_apart", "share_by"), "a swarm"),
    **dict.fromkeys(("max_retries", "max_duration", "skills"), "a task"),
    "expires_after": "a task or a swarm",
}
#: On another kind, the first two may well be the user's own fields, and the third still limits.
_NEVER_REFUSED: Final = frozenset({"capacity", "skills", "agents_max"})
#: The kinds that are work or contain it. There, the name of a setting is meant as that setting.
_KINDS_OF_WORK: Final = frozenset({*CLAIMABLE, "folder", "project", "swarm"})
#: Fields that decide when and how work runs. If such a name is misspelt, the work runs wrongly.
_STEERING: Final = frozenset(
    {*_SETTINGS, "blocks", "depends_on", "due", "exclusive", "not_before", "priority", "region"}
)
#: Keys of a view that are not fields, and how to change each.
_NOT_FIELDS: Final = {
    **dict.fromkeys(("parent", "under"), "--under ITEM sets the parent"),
    "kind": "the kind is fixed at creation, by --kind",
    "archived": "use `mesh archive` and `mesh unarchive`",
}
_EMPTY_READER: Final = FieldReader({}, ())


@frozen
class Composed:
    """The writes that create an item with its fields, and its id."""

    node: WorknodeId
    writes: tuple[Write, ...]


def shared_key(text: str) -> bytes:
    """
    Convert a user's idempotency key (`--key`) to a shared origin key.

    Creating an item with the same parent and key always gives the same item, on any node. A key
    that is too long is hashed.

    Raises:
        UsageError: The key is empty, as from an unset variable. All such items would get one id.
    """
    data = text.encode()
    if not data:
        raise UsageError(
            "the value of --key is empty",
            hint="pass a key that is unique among the parent's children",
        )
    if len(data) <= KEY_BYTES_MAX:
        return data
    return hashlib.blake2b(data, digest_size=HASHED_KEY_BYTES).digest()


# -- values -------------------------------------------------------------------------------------


def field_of(
    kind: Kind,
    name: str,
    *,
    unknown: FieldType = "register",
    existing: Collection[str] = (),
    warn: Callable[[str], None] | None = None,
    is_strict: bool = False,
) -> Field:
    """
    Return the definition of the field *name* in *kind*.

    In an open kind, an undeclared field gets the CRDT type *unknown*. An undeclared name that
    resembles a declared one is probably a typo, unless the item already has that field (*existing*)
    or it is written `new:NAME`. With *warn*, a typo is reported there and accepted, unless
    the caller *is_strict* and it is a plain misspelling of a field that steers work. Such a caller
    may not put a setting on work that ignores it either.

    Raises:
        UsageError: The kind is closed, the name is invalid, or it is a typo that is not accepted.
    """
    known = kind.field(name)
    if warn is not None and (problem := _why_misplaced(kind, name)):
        is_meant = kind.name in _KINDS_OF_WORK and name not in {*_NEVER_REFUSED, *existing}
        if is_strict and is_meant:
            raise Mistake(problem, hint=f"for a field of your own, write {NEW}{name}")
        warn(problem)
        name = NEW + name
    if warn is not None and known is None and name in _NOT_FIELDS:
        warn(f"{name} is only stored as a custom field; {_NOT_FIELDS[name]}")
        name = NEW + name
    if known is not None:
        return _as_used(known, unknown, warn)
    original_name, name = name, name.removeprefix(NEW)
    if (
        not name
        or name.startswith(HIDDEN)
        or not name.isprintable()
        or len(name.encode()) > NAME_BYTES_MAX
    ):
        raise UsageError(
            f"{name!r:.80} is not a valid field name",
            hint=(
                f"use printable text of 1 to {NAME_BYTES_MAX} bytes that does not begin with "
                f"{HIDDEN}"
            ),
        )
    names = sorted(field.name for field in kind.fields)
    if not kind.open:
        raise UsageError(
            f"items of kind {kind.name!r} have no field {name!r}", hint=alternatives(name, names)
        )
    similar = None if name in existing or original_name != name else nearest(name, names)
    if similar is not None:
        problem = f"items of kind {kind.name!r} have no field {name!r}"
        hint = f"did you mean {similar}? For a new field write {NEW}{name}"
        if warn is None:
            raise UsageError(problem, hint=hint)
        if is_strict and similar in _STEERING and is_misspelling(name, similar):
            raise Mistake(problem, hint=hint)
        warn(f"{problem}, so it is treated as a custom field; {hint}")
    return kind.field(name) or Field(name, unknown, "any", NS_PLAIN)


def _why_misplaced(kind: Kind, name: str) -> str | None:
    """Explain a *name* that is a setting of other kinds, but not of *kind*."""
    if name == "exclusive" and kind.name in CLAIMABLE:
        return "exclusive is a setting of a swarm; for one task, use `mesh create --exclusive`"
    if name in _SETTINGS and kind.field(name) is None:
        return f"{name} is a setting of {_SETTINGS[name]}, and not of kind {kind.name!r}"
    return None


def _as_used(known: Field, used_as: FieldType, warn: Callable[[str], None] | None) -> Field:
    """Return a declared field, or a custom one if it `is_tolerant` and is used as another type."""
    if not known.is_tolerant or used_as == known.type:
        return known
    if warn is not None:
        warn(f"{known.name} is a setting with one value; as a {used_as} it is only stored")
    return Field(known.name, used_as, "any", NS_PLAIN)


# -- writes -------------------------------------------------------------------------------------


def create_writes(
    parsing: ParseContext,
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
    Return the id of a new item, and the validated writes that create it.

    Args:
        parsing: The kinds, current time and name resolution for this request.
        author: The creating node; with *nonce* it is part of the id.
        parent: The parent at creation, which is permanently part of the id.
        kind: The item's kind, which must be defined.
        title: One non-empty line.
        fields: Initial values. A set is a list, or a text with commas between the members.
        key: An idempotency key: the same parent and key always give the same item.
        nonce: 16 random bytes, if there is no key.
        position: The item's position among its siblings.
        after: The item's dependencies.

    Raises:
        LocalError: A value is invalid, or the kind is not defined.
    """
    known = parsing.registry.known(kind)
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
    writes.append(_set(field_of(known, "title"), node, checked_title(title), parsing))
    for name, raw in (fields or {}).items():
        field = field_of(known, name, warn=parsing.warn, is_strict=parsing.is_strict)
        if field.type == "register":
            raw = checked_title(raw) if name == "title" else raw  # noqa: PLW2901
            writes.append(_set(field, node, raw, parsing))
        else:
            writes += [
                _add_write(field, node, item, parsing) for item in _items(field, raw, parsing)
            ]
    depends = field_of(known, "depends_on", unknown="set")
    writes += [AddToSet(node, depends.ns, depends.name, node_value(other)) for other in after]
    return Composed(node, tuple(writes))


def checked_title(title: Json) -> str:
    """
    Validate an item's title and return it as one line, with whitespace collapsed.

    Raises:
        UsageError: The title is empty, too long, or not text.
    """
    line = " ".join(text_of(title).split())
    if not line:
        raise UsageError("a title must not be empty")
    size = len(line.encode())
    if size > TITLE_BYTES_MAX:
        raise UsageError(
            f"a title of {size} bytes is longer than the limit of {TITLE_BYTES_MAX} bytes",
            hint="put the rest into the description",
        )
    return line


def update_writes(
    parsing: ParseContext,
    kind: str,
    node: WorknodeId,
    *,
    set: Mapping[str, Json] | None = None,  # noqa: A002
    add: Iterable[tuple[str, Json]] = (),
    remove: Iterable[tuple[str, Json]] = (),
    reader: FieldReader = _EMPTY_READER,
) -> tuple[Write, ...]:
    """
    Return the validated writes that change the fields of an item.

    Args:
        parsing: The kinds, current time and name resolution for this request.
        kind: The item's kind, which need not be defined on this replica.
        node: The item's id.
        set: New values. None unsets a field, as does an empty text unless it is a text field. For a
            set, these become its only members.
        add: Members of sets, amounts for counters, and records for append-only lists.
        remove: Members of sets, and amounts for counters.
        reader: The item's current fields.

    Raises:
        LocalError: A value is invalid, or the field's type does not support the change.
    """
    known = parsing.registry.get(kind)
    existing = [name for _, name, _ in reader.cell_keys()]
    writes: list[Write] = []
    for name, raw in (set or {}).items():
        field = field_of(
            known, name, existing=existing, warn=parsing.warn, is_strict=parsing.is_strict
        )
        if field.type == "set":
            writes += _set_all(field, node, raw, parsing, reader)
            continue
        if field.type not in {"register", "multi"}:
            raise UsageError(
                f"field {name!r} is a {field.type}: it cannot be set as a whole",
                hint=f"use --add {name}=… or --remove {name}=…",
            )
        value = checked_title(raw) if name == "title" else raw
        writes.append(_set(field, node, value, parsing))
    for name, raw in add:
        field = field_of(
            known,
            name,
            unknown="set",
            existing=existing,
            warn=parsing.warn,
            is_strict=parsing.is_strict,
        )
        writes += [_add_write(field, node, item, parsing) for item in _members(field, raw, parsing)]
    for name, raw in remove:
        field = field_of(
            known,
            name,
            unknown="set",
            existing=existing,
            warn=parsing.warn,
            is_strict=parsing.is_strict,
        )
        parts = _members(field, raw, parsing)
        # A member may itself contain a comma. Removing what is absent is harmless.
        items = parts if parts == [raw] or field.value == "node" else [raw, *parts]
        writes += [_remove_write(field, node, item, parsing) for item in items]
    return tuple(writes)


def _set(field: Field, node: WorknodeId, raw: Json, parsing: ParseContext) -> Write:
    unset = raw is None or (raw == "" and field.value not in {"text", "any"})
    value = None if unset else parse(field, raw, parsing)
    if field.type == "multi":
        return SetMulti(node, field.ns, field.name, value)
    return SetRegister(node, field.ns, field.name, value)


def check_expected(
    kind: Kind, name: str, expected: Json, current: Json, parsing: ParseContext
) -> None:
    """
    Check the precondition of a conditional update (`--if`): a field must equal *expected*.

    Raises:
        Conflict: The field's value, *current*, differs. An empty text is treated as unset.
    """
    field = field_of(kind, name)
    expected_value = None if expected in (None, "") else to_json(parse(field, expected, parsing))
    if expected_value != (None if current == "" else current):
        raise Conflict(
            f"the update's condition is not met: {field.name} is {format_value(current)}, "
            f"not {format_value(expected_value)}"
        )


def format_value(value: Json) -> str:
    """Return a field's value for use in a message."""
    return "empty" if value in (None, "") else f"{value!r:.80}"


def _set_all(
    field: Field, node: WorknodeId, raw: Json, parsing: ParseContext, reader: FieldReader
) -> list[Write]:
    """Return the writes that replace the members of a set field with the values in *raw*."""
    adds = [_add_write(field, node, item, parsing) for item in _items(field, raw or [], parsing)]
    new_members = {encode(add.value) for add in adds if isinstance(add, AddToSet)}
    current_members = {encode(value): value for value in reader.members(field.ns, field.name, SET)}
    removed = [value for key, value in current_members.items() if key not in new_members]
    return [
        *(
            add
            for add in adds
            if isinstance(add, AddToSet) and encode(add.value) not in current_members
        ),
        *(RemoveFromSet(node, field.ns, field.name, value) for value in removed),
    ]


def _items(field: Field, raw: Json, parsing: ParseContext) -> list[Json]:
    """Split a multi-valued field's initial value, a list or text with commas, into values."""
    if isinstance(raw, list | tuple):
        return list(raw)
    is_any = field.type == "set" and field.value == "any"
    return _split(raw) if is_any else _members(field, raw, parsing)


def _members(field: Field, raw: Json, parsing: ParseContext) -> list[Json]:
    """Split comma-separated input into the members of a set field. A URL is never split."""
    if field.type != "set" or not isinstance(raw, str) or "," not in raw or "://" in raw:
        return [raw]
    if field.value == "node":
        try:
            parsing.find(raw)
        except LocalError:
            return _split(raw)
    return _split(raw) if field.value == "text" else [raw]


def _split(raw: Json) -> list[Json]:
    if not isinstance(raw, str):
        return [raw]
    return [part.strip() for part in raw.split(",") if part.strip()]


def _add_write(field: Field, node: WorknodeId, raw: Json, parsing: ParseContext) -> Write:
    match field.type:
        case "set":
            value = parse(field, raw, parsing)
            if value == node_value(node):
                raise UsageError(f"field {field.name!r}: an item cannot be linked to itself")
            return AddToSet(node, field.ns, field.name, value)
        case "log":
            return Append(node, field.ns, field.name, parse(field, raw, parsing))
        case "counter":
            return Increment(node, field.ns, field.name, integer(field, raw))
        case "multi":
            return SetMulti(node, field.ns, field.name, parse(field, raw, parsing))
        case "register":
            raise UsageError(
                f"field {field.name!r} holds a single value, so nothing can be added",
                hint=f"use --set {field.name}=…",
            )
    assert_never(field.type)


def _remove_write(field: Field, node: WorknodeId, raw: Json, parsing: ParseContext) -> Write:
    match field.type:
        case "set":
            return RemoveFromSet(node, field.ns, field.name, parse(field, raw, parsing))
        case "counter":
            return Increment(node, field.ns, field.name, -integer(field, raw))
        case "log":
            raise UsageError(f"field {field.name!r} is append-only, so nothing can be removed")
        case "register" | "multi":
            raise UsageError(
                f"field {field.name!r} holds a single value, so nothing can be removed from it",
                hint=f"use --set {field.name}= to unset it",
            )
    assert_never(field.type)
