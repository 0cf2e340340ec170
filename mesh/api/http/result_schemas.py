"""
JSON schemas of the operations' results, derived from the return annotations of their handlers.

Objects stay open to further keys, since a later version may add some.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import Enum
from inspect import cleandoc
from types import NoneType, UnionType
from typing import (
    Any,
    Final,
    Literal,
    NewType,
    NotRequired,
    Required,
    TypeAliasType,
    TypeVar,
    Union,
    get_args,
    get_origin,
    get_type_hints,
    is_typeddict,
)

from mesh.operations.dispatch import handler_of
from mesh.operations.spec import Operation

Schema = dict[str, Any]

_SCALARS: Final = {
    NoneType: "null",
    bool: "boolean",
    int: "integer",
    float: "number",
    str: "string",
}


def result_type(operation: Operation) -> object:
    """Return the type that the handler of *operation* declares for its result."""
    return get_type_hints(handler_of(operation))["return"]


class ResultSchemas:
    """Converts types to schemas, and collects in `components` one schema for each `TypedDict`."""

    def __init__(self) -> None:
        self.components: dict[str, Schema] = {}
        self._names: dict[type, str] = {}
        self._open_aliases: set[TypeAliasType] = set()

    def of(self, annotation: Any) -> Schema:
        """
        Return the schema of the JSON values that have the type *annotation*.

        Raises:
            TypeError: The type has no form in JSON.
        """
        if get_origin(annotation) is not None:
            return self._of_generic(annotation)
        if annotation in _SCALARS:
            return {"type": _SCALARS[annotation]}
        if annotation in {Any, object, *self._open_aliases} or isinstance(annotation, TypeVar):
            return {}
        if isinstance(annotation, TypeAliasType):
            return self._of_alias(annotation)
        if isinstance(annotation, NewType):
            return self.of(annotation.__supertype__)
        return self._of_class(annotation)

    def _of_alias(self, alias: TypeAliasType) -> Schema:
        """Where an alias refers to itself, any value is allowed."""
        self._open_aliases.add(alias)
        try:
            return self.of(alias.__value__)
        finally:
            self._open_aliases.remove(alias)

    def _of_class(self, annotation: Any) -> Schema:
        if is_typeddict(annotation):
            return {"$ref": f"#/components/schemas/{self._component(annotation)}"}
        if issubclass(annotation, Enum):
            return self._one_of([member.value for member in annotation])
        if issubclass(annotation, tuple):
            members = [self.of(hint) for hint in get_type_hints(annotation).values()]
            return {"type": "array", "prefixItems": members}
        raise TypeError(f"{annotation} has no form in JSON")

    def _of_generic(self, annotation: object) -> Schema:
        origin = get_origin(annotation)
        arguments = get_args(annotation)
        if origin in {Union, UnionType}:
            # Bytes are among the values of fields, but no result can contain them.
            members = [member for member in arguments if member is not bytes]
            # A generated client takes the first class that fits, so the larger ones come first.
            members.sort(key=_key_count, reverse=True)
            return {"anyOf": [self.of(member) for member in members]}
        if origin is Literal:
            return self._one_of(arguments)
        if origin in {Required, NotRequired}:
            return self.of(arguments[0])
        if origin in {list, Sequence} or (origin is tuple and arguments[-1] is Ellipsis):
            return {"type": "array", "items": self.of(arguments[0])}
        if origin in {dict, Mapping}:
            return {"type": "object", "additionalProperties": self.of(arguments[1])}
        raise TypeError(f"{annotation} has no form in JSON")

    def _one_of(self, values: Sequence[object]) -> Schema:
        (kind,) = {type(value) for value in values}
        return {**self.of(kind), "enum": list(values)}

    def _component(self, record: Any) -> str:
        """Add the schema of a `TypedDict`, and return its name."""
        if record in self._names:
            return self._names[record]
        name: str = record.__name__
        if name in self._names.values():
            module = record.__module__.rpartition(".")[2]
            name = module.title().replace("_", "") + name
        self._names[record] = name
        hints = get_type_hints(record, include_extras=True)
        schema: Schema = {
            "type": "object",
            "properties": {key: self.of(hint) for key, hint in hints.items()},
            "required": [key for key, hint in hints.items() if _is_required(record, key, hint)],
        }
        if record.__doc__:
            schema["description"] = cleandoc(record.__doc__)
        self.components[name] = schema
        return name


def _key_count(annotation: Any) -> int:
    return len(annotation.__annotations__) if is_typeddict(annotation) else 0


def _is_required(record: Any, key: str, hint: object) -> bool:
    # With postponed annotations, `__required_keys__` respects `total`, but overlooks `Required` and
    # `NotRequired`.
    if get_origin(hint) in {Required, NotRequired}:
        return get_origin(hint) is Required
    return key in record.__required_keys__
