"""Kind operations: listing the kinds, and defining one for the whole mesh."""

from __future__ import annotations

from typing import Final, TypedDict, get_args

from attrs import evolve

from capability.limits import NAME_BYTES_MAX
from capability.ops import NS_CONFIG, NS_WORK
from mesh.core.errors import Conflict, UsageError
from mesh.core.writes import SetRegister
from mesh.operations.args import KindAddArgs, KindListArgs
from mesh.operations.context import Context
from mesh.worknode.items.kinds import BUILT_IN_KINDS, COMMON, KIND_PREFIX, KindRegistry
from mesh.worknode.items.schema import Field, FieldType, Kind, ValueType
from mesh.worknode.syntax.fuzzy_match import as_choice

_TYPES: Final[dict[str, FieldType]] = {name: name for name in get_args(FieldType)}
_VALUES: Final[dict[str, ValueType]] = {name: name for name in get_args(ValueType)}
_COMMON: Final = {field.name: field for field in COMMON}


class FieldView(TypedDict):
    """The definition of one field of a kind, as `mesh kind list` returns it."""

    name: str
    type: FieldType
    value: ValueType
    choices: list[str]


class KindView(TypedDict):
    """A kind as `mesh kind list` returns it, without the fields all kinds share."""

    name: str
    version: int
    help: str
    open: bool
    status: list[str]
    fields: list[FieldView]


async def kind_list(context: Context, _: KindListArgs) -> list[KindView]:
    registry = KindRegistry.from_store(context.node.replica.store)
    return [_view(registry.kinds[name]) for name in sorted(registry.kinds)]


async def kind_add(context: Context, args: KindAddArgs) -> KindView:
    store = context.node.replica.store
    registry = KindRegistry.from_store(store)
    name = registry.canonical_name(as_choice(args["name"]))
    if name in BUILT_IN_KINDS:
        raise Conflict(
            f"the item kind {name!r} is built in and cannot be changed",
            hint="choose another name; to add a custom field to one item, use --set new:NAME=VALUE",
        )
    if not name.isprintable() or not 0 < len(name.encode()) <= NAME_BYTES_MAX - len(KIND_PREFIX):
        raise UsageError(
            f"{args['name']!r:.80} is not a valid name for a kind of item",
            hint="use one word, such as recipe",
        )
    existing = registry.kinds.get(name)
    fields = {field.name: field for field in (existing.fields if existing else ())}
    for field in map(_field, args["fields"]):
        old = existing and existing.field(field.name)
        name_, renamed = (old.name, old.renamed) if old else (field.name, "")
        fields[name_] = evolve(field, name=name_, renamed=renamed)
    for old_name, new_name in args["rename"]:
        field = _renamed(Kind(name, fields=tuple(fields.values())), old_name, str(new_name))
        fields[field.name] = field
    if args["status"]:
        choices = _choices(args["status"])
        fields["status"] = Field(
            "status", "register", "choice", NS_WORK, choices, default=choices[0]
        )
    own = tuple(field for field in fields.values() if _COMMON.get(field.name) != field)
    description = args["about"] or (existing.help if existing else "")
    kind = Kind(name, existing.version if existing else 1, own, help=description)
    if existing is None or _view(kind) != _view(existing):
        kind = Kind(name, existing.version + 1 if existing else 1, own, help=description)
        # Check that the definition can be read back; every node would ignore it otherwise.
        Kind.from_value(name, kind.to_value())
        write = SetRegister(store.root, NS_CONFIG, KIND_PREFIX + name, kind.to_value())
        await context.submit([write])
    return _view(kind)


def _renamed(kind: Kind, old_name: str, new_name: str) -> Field:
    field = kind.field(old_name)
    if field is None or field.name in _COMMON:
        raise UsageError(
            f"the kind {kind.name!r} has no field of its own named {old_name!r:.80}",
            hint="`mesh kind list` shows the fields",
        )
    if new_name in _COMMON or kind.field(new_name) not in {None, field}:
        raise Conflict(f"the field {new_name!r} already exists", hint="choose another name")
    return evolve(field, renamed=_field(new_name).name)


def _field(text: str) -> Field:
    """
    Parse a field definition: `name`, `name:type:value` or `name=choice,choice`.

    *type* is the CRDT type, such as `set`, and *value* the value type, such as `int`, in either
    order.
    """
    head, _, choices = text.partition("=")
    name, *words = (part.strip() for part in head.split(":"))
    type_: FieldType = "register"
    value: ValueType = "choice" if choices else "text"
    for word in map(as_choice, words):
        if word in _TYPES:
            type_ = _TYPES[word]
        elif word in _VALUES and not choices:
            value = _VALUES[word]
        else:
            raise UsageError(
                f"{word!r:.60} is not a valid field type",
                hint=(
                    f"use one of the types {', '.join(_TYPES)}, or one of the value types "
                    f"{', '.join(_VALUES)}"
                ),
            )
    if not name.isidentifier() or name.startswith("_") or len(name.encode()) > NAME_BYTES_MAX:
        raise UsageError(
            f"{name!r:.80} is not a valid field name",
            hint="use one word, such as size or due_on",
        )
    if type_ == "counter":
        value = "int"
    return Field(name, type_, value, choices=_choices(choices) if choices else ())


def _choices(text: str) -> tuple[str, ...]:
    choices = tuple(dict.fromkeys(as_choice(part) for part in text.split(",") if part.strip()))
    if not choices:
        raise UsageError(
            f"the field definition {text!r:.60} lists no allowed values",
            hint="list them with commas, such as state=draft,done",
        )
    return choices


def _view(kind: Kind) -> KindView:
    status = kind.field("status")
    return {
        "name": kind.name,
        "version": kind.version,
        "help": kind.help,
        "open": kind.open,
        "status": list(status.choices) if status else [],
        "fields": [
            {
                "name": field.renamed or field.name,
                "type": field.type,
                "value": field.value,
                "choices": list(field.choices),
            }
            for field in kind.fields
            if _COMMON.get(field.name) != field and field.name != "status"
        ],
    }
