"""
Schemas: the fields of a kind. They are checked on input, and never when applying operations.

A field names its cell (namespace, name and CRDT type) and the type of its values. Every operation
carries the CRDT type, so nodes with different schemas still reach the same state. A schema only
decides what this node writes, and under which name it shows a cell.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Literal, cast, get_args

from capability.ops import (
    NS_APPROVAL,
    NS_COMMENT,
    NS_CONFIG,
    NS_PLAIN,
    NS_PLAN,
    NS_SELF,
    NS_WORK,
)
from capability.values import TAG_LIST, TAG_PAIRS, Value
from crdt.cells import COUNTER, LOG, MULTI, REGISTER, SET, CellKey
from crdt.classes import frozen

FieldType = Literal["register", "multi", "set", "counter", "log"]
#: `duration` is whole seconds, written as `2h` or `30m`; `comment` is a record with `text`.
ValueType = Literal[
    "text", "int", "bool", "instant", "duration", "decimal", "node", "choice", "comment", "any"
]

CELL_TYPES: Final[Mapping[FieldType, int]] = {
    "register": REGISTER,
    "multi": MULTI,
    "set": SET,
    "counter": COUNTER,
    "log": LOG,
}
TYPE_NAMES: Final[Mapping[int, FieldType]] = {code: name for name, code in CELL_TYPES.items()}
NAMESPACES: Final[Mapping[str, int]] = {
    "plain": NS_PLAIN,
    "work": NS_WORK,
    "comment": NS_COMMENT,
    "plan": NS_PLAN,
    "approval": NS_APPROVAL,
    "self": NS_SELF,
    "config": NS_CONFIG,
}
NAMESPACE_NAMES: Final[Mapping[int, str]] = {code: name for name, code in NAMESPACES.items()}

#: Fields per kind, and choices per field. Guesses.
FIELDS_MAX: Final = 256
CHOICES_MAX: Final = 64


class SchemaError(ValueError):
    """A kind's definition is invalid."""


@frozen
class Field:
    """
    One field of a kind.

    `least` and `most` limit integers. `help` explains values that are not obvious. `default` is
    shown while the field is unset, and is never stored. A `renamed` field is still stored under its
    old name, so no data is rewritten, and nodes that do not know the new name share the value.
    A field that `is_tolerant` was added to a built-in kind under a name that users may have used. A
    value that does not fit it is stored as that of a custom field, with a warning.
    """

    name: str
    type: FieldType = "register"
    value: ValueType = "text"
    ns: int = NS_PLAIN
    choices: tuple[str, ...] = ()
    least: int | None = None
    most: int | None = None
    default: Value = None
    help: str = ""
    renamed: str = ""
    is_tolerant: bool = False

    @property
    def cell(self) -> CellKey:
        """The key of its cell: (namespace, name, type code)."""
        return self.ns, self.name, CELL_TYPES[self.type]

    def to_value(self) -> Value:
        """Encode this field definition for storage, omitting attributes that are unset."""
        pairs: dict[str, Value] = {
            "choices": (TAG_LIST, *self.choices) if self.choices else None,
            "default": self.default,
            "help": self.help or None,
            "least": self.least,
            "most": self.most,
            "name": self.name,
            "ns": NAMESPACE_NAMES.get(self.ns, self.ns),
            "renamed": self.renamed or None,
            "tolerant": self.is_tolerant or None,
            "type": self.type,
            "value": self.value,
        }
        return _pairs({key: value for key, value in pairs.items() if value is not None})

    @classmethod
    def from_value(cls, value: Value) -> Field:
        """
        Decode a stored field definition, ignoring keys that a later version may have added.

        Raises:
            SchemaError: The definition is invalid.
        """
        pairs = _mapping(value, "a field")
        name = _text(pairs.get("name"), "a field's name")
        location = f"field {name!r}"
        kind = pairs.get("type", "register")
        form = pairs.get("value", "text")
        if kind not in CELL_TYPES:
            raise SchemaError(f"{location}: type {kind!r} is not one of {', '.join(CELL_TYPES)}")
        if form not in get_args(ValueType):
            raise SchemaError(f"{location}: the value type {form!r} is not known")
        choices = _list(pairs.get("choices", (TAG_LIST,)), f"{location}: choices")
        if len(choices) > CHOICES_MAX:
            raise SchemaError(
                f"{location}: {len(choices)} choices exceed the limit of {CHOICES_MAX}"
            )
        return cls(
            name=name,
            type=cast("FieldType", kind),
            value=cast("ValueType", form),
            ns=_namespace(pairs.get("ns", NS_PLAIN), location),
            choices=tuple(_text(choice, f"{location}: a choice") for choice in choices),
            least=_bound(pairs.get("least"), location),
            most=_bound(pairs.get("most"), location),
            default=pairs.get("default"),
            help=_text(pairs.get("help", ""), f"{location}: help", length_min=0),
            renamed=_text(pairs.get("renamed", ""), f"{location}: its new name", length_min=0),
            is_tolerant=pairs.get("tolerant") is True,
        )


@frozen
class Kind:
    """
    A named, versioned set of fields, in addition to `mesh.worknode.items.kinds.COMMON`.

    An *open* kind accepts undeclared fields too.
    """

    name: str
    version: int = 1
    fields: tuple[Field, ...] = ()
    open: bool = True
    help: str = ""

    def field(self, name: str) -> Field | None:
        """Return this type's field *name*, by its current or its pre-rename name; else None."""
        for known in self.fields:
            if name == known.name or (known.renamed and name == known.renamed):
                return known
        return None

    def to_value(self) -> Value:
        """Encode this kind for storage in the root's `kind:NAME` configuration field."""
        return _pairs(
            {
                "fields": (TAG_LIST, *(field.to_value() for field in self.fields)),
                "help": self.help,
                "open": self.open,
                "version": self.version,
            }
        )

    @classmethod
    def from_value(cls, name: str, value: Value) -> Kind:
        """
        Decode the definition of the kind *name*.

        Raises:
            SchemaError: It is invalid.
        """
        pairs = _mapping(value, f"kind {name!r}")
        version = pairs.get("version", 1)
        if type(version) is not int or version < 1:
            raise SchemaError(f"item kind {name!r}: version {version!r} is not a positive integer")
        is_open = pairs.get("open", True)
        if type(is_open) is not bool:
            raise SchemaError(
                f"item kind {name!r}: the setting `open` must be true or false, not {is_open!r}"
            )
        rows = _list(pairs.get("fields", (TAG_LIST,)), f"kind {name!r}: fields")
        if len(rows) > FIELDS_MAX:
            raise SchemaError(
                f"item kind {name!r}: {len(rows)} fields exceed the limit of {FIELDS_MAX}"
            )
        fields = tuple(Field.from_value(row) for row in rows)
        names = [field.name for field in fields]
        if len(set(names)) != len(names):
            raise SchemaError(f"item kind {name!r} defines the same field twice")
        text = _text(pairs.get("help", ""), f"kind {name!r}: help", length_min=0)
        return cls(name, version, fields, is_open, text)


def _pairs(mapping: Mapping[str, Value]) -> Value:
    return (TAG_PAIRS, *sorted(mapping.items()))


def _mapping(value: Value, label: str) -> dict[str, Value]:
    if not isinstance(value, tuple) or not value or value[0] != TAG_PAIRS:
        raise SchemaError(
            f"invalid definition of {label}: {value!r:.80} is not a mapping from names to values"
        )
    mapping: dict[str, Value] = {}
    for pair in value[1:]:
        assert isinstance(pair, tuple) and isinstance(pair[0], str), "the codec checked pairs"
        mapping[pair[0]] = pair[1]
    return mapping


def _list(value: Value, label: str) -> tuple[Value, ...]:
    if not isinstance(value, tuple) or not value or value[0] != TAG_LIST:
        raise SchemaError(f"invalid definition of {label}: {value!r:.80} is not a list")
    return value[1:]


def _text(value: Value, label: str, *, length_min: int = 1) -> str:
    if not isinstance(value, str) or len(value) < length_min:
        raise SchemaError(f"invalid definition of {label}: {value!r:.80} is empty or is not text")
    return value


def _bound(value: Value, location: str) -> int | None:
    if value is not None and type(value) is not int:
        raise SchemaError(f"{location}: the minimum or maximum {value!r:.80} is not an integer")
    return value


def _namespace(value: Value, location: str) -> int:
    if isinstance(value, str) and value in NAMESPACES:
        return NAMESPACES[value]
    if type(value) is int and value >= 0:
        return value
    raise SchemaError(f"{location}: namespace {value!r:.80} is not one of {', '.join(NAMESPACES)}")
