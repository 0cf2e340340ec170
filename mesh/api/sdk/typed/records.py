"""The shapes of dataclasses, and of attrs and Pydantic models."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from copy import deepcopy
from functools import cached_property, reduce
from operator import getitem
from typing import Any

from mesh.api.sdk.signatures import signature_of
from mesh.api.sdk.typed.details import (
    ASSIGNED,
    CLASS,
    KEYS,
    MEMBERS,
    SET_FIELDS,
    TAG,
    Details,
    Place,
    details_at,
    with_state,
)
from mesh.api.sdk.typed.members import (
    is_model,
    members_of,
    replaced,
    without_arguments,
)
from mesh.api.sdk.typed.private_state import is_unvalidated_response
from mesh.api.sdk.typed.shapes import UNKNOWN, Anything, Choice, Field, Misfit, Name, Shape, is_no


class Record(Shape):
    """
    A class with named fields. Reading ignores a field that the class lacks.

    Attributes:
        is_result: Whether a value may be of a subclass, and have fields that are assigned after its
            class has made it. An input may not, or its sender could overrule a validator.
    """

    has_names = True

    def __init__(
        self,
        name: Name,
        cls: Any,
        load: Callable[[], Mapping[Any, Field]],
        shape_of: Callable[[type], Shape],
        *,
        is_result: bool,
    ) -> None:
        super().__init__(name, cls, load)
        self.is_result = is_result
        self._shape_of = shape_of
        self._origin = without_arguments(cls)

    def owns(self, value: object) -> bool:
        return type(value) is self.cls or without_arguments(type(value)) is self._origin

    def narrowed(self, value: object) -> Shape:
        if type(value) is self.cls or self.owns(value):
            return self
        if self.is_result and isinstance(value, self._origin):
            return self._shape_of(without_arguments(type(value)))
        return self

    def tag_of(self, value: object) -> str | None:
        own = self.narrowed(value)
        return None if own is self else self.tag_for(own)

    def choices(self, tag: str) -> Iterable[Shape]:
        # Only classes that this process has defined are found. Nothing is imported by its name.
        subclasses = _subclasses(self._origin) if self.is_result else ()
        name = tag.rpartition(".")[2]
        return [self, *(self._shape_of(it) for it in subclasses if it.__name__ == name)]

    def assigned(self, name: str, parts: Mapping[Any, Any], details: Details) -> Any:
        """Return the stored value of a field, which has not passed through the class."""
        field = self.fields.get(name) or Field(self.at(name))
        return field.read(_stored(parts, name), details, name)


def _stored(parts: Mapping[Any, Any], place: Place) -> Any:
    if place not in parts:
        raise Misfit("the JSON lacks the value", place)
    return parts[place]


def _subclasses(cls: type) -> Iterator[type]:
    subclasses: list[type] = type.__subclasses__(cls)
    for subclass in subclasses:
        yield subclass
        yield from _subclasses(subclass)


class DataClass(Record):
    """A dataclass or an attrs class."""

    @cached_property
    def _parameters(self) -> list[tuple[str, str, Field]]:
        # Choices come first, so that a union finds out at once that a member does not fit.
        fields = sorted(self.fields.items(), key=lambda it: not isinstance(it[1].shape, Choice))
        return [(name, it.parameter, it) for name, it in fields if it.parameter is not None]

    def read(self, plain: Any, details: Details) -> Any:
        if not isinstance(plain, dict):
            raise is_no("object", plain)
        arguments = {}
        for name, parameter, field in self._parameters:
            if name in plain:
                inner = details and details_at(details, name)
                arguments[parameter] = field.read(plain[name], inner, name)
            elif field.is_required:
                raise Misfit("required field missing", name)
        value = self.cls(**arguments)
        for name in self.fields if details and self.is_result else ():
            if ASSIGNED in (inner := details_at(details, name)):
                replaced(value, {name: self.assigned(name, plain, inner)})
        return value

    def obstacle(self) -> str | None:
        stored = {parameter for _, parameter, _ in self._parameters}
        for name, it in signature_of(self.cls).parameters.items():
            is_required = it.default is it.empty and it.kind not in {
                it.VAR_POSITIONAL,
                it.VAR_KEYWORD,
            }
            if is_required and name not in stored:
                return f"{self.name.short} needs the argument {name}, which is no stored field"
        return None


class Model(Record):
    """A Pydantic model. It validates its own JSON, and then gets its details."""

    def read(self, plain: Any, details: Details) -> Any:
        model = self._made(plain)
        return _with_details(self, model, plain, details) if details else model

    def at(self, name: object) -> Shape:
        return self.fields[name].shape if name in self.fields else self._shape_of(object)

    def _made(self, plain: Any) -> Any:
        if is_unvalidated_response(self.cls) and isinstance(plain, dict):
            return self.cls.model_construct(**plain)
        try:
            return self._validated(plain)
        except ValueError as error:
            if (model := self._with_own_defaults(deepcopy(plain), error)) is None:
                raise
            return model

    def _validated(self, plain: Any) -> Any:
        # A dump has the names of the fields, and not their aliases.
        return self.cls.model_validate_json(json.dumps(plain), by_name=True)

    def _with_own_defaults(self, plain: Any, error: Any) -> Any:
        """
        Validate again, without the values that *error* has refused.

        Return the model if its defaults equal those values, as in `note: str = None`; else None.
        """
        with suppress(Exception):
            refused = {it["loc"]: reduce(getitem, it["loc"], plain) for it in error.errors()}
            for *outer, name in refused:
                del reduce(getitem, outer, plain)[name]
            model = self._validated(plain)
            completed = model.model_dump(mode="json", warnings=False)
            if all(reduce(getitem, place, completed) == it for place, it in refused.items()):
                return model
        return None

    def parts_of(self, plain: Any) -> Mapping[Any, Any]:
        if self.cls.__pydantic_root_model__:
            return {"root": plain}
        parts = super().parts_of(plain)
        if not self.cls.model_config.get("serialize_by_alias"):
            return parts
        keys = {name: self._key_of(name) for name in self.fields}
        return {**parts, **{name: parts[key] for name, key in keys.items() if key in parts}}

    def _key_of(self, name: str) -> str:
        """Return the key under which the model's dump has a field."""
        has_aliases = self.cls.model_config.get("serialize_by_alias")
        return (has_aliases and self.cls.model_fields[name].serialization_alias) or name

    def loss(self) -> str | None:
        for name, field in self.cls.model_fields.items():
            if field.exclude:
                return f"{self.name.short} excludes its field {name} from its JSON"
            aliases = getattr(field.validation_alias, "choices", [field.validation_alias])
            if field.is_required() and (key := self._key_of(name)) not in [name, *aliases]:
                return f"{self.name.short} writes its field {name} as {key}, and does not read that"
        return None


def _with_details(shape: Shape, value: Any, plain: Any, details: Details) -> Any:
    """Apply the details to a value that Pydantic has made without them."""
    if SET_FIELDS in details and is_model(value.__class__):
        declared = value.__pydantic_fields__.keys()
        set_fields = value.__pydantic_fields_set__
        set_fields -= set(declared)
        set_fields |= declared & details[SET_FIELDS]
    if MEMBERS not in details:
        return with_state(value, details)
    parts = shape.parts_of(plain)
    changes = {}
    for position, (name, member) in enumerate((members_of(value) or {}).items()):
        place = name if shape.has_names else position
        if not (inner := details_at(details, place)):
            continue
        if ASSIGNED in inner and isinstance(shape, Record) and shape.is_result:
            changes[name] = shape.assigned(name, parts, inner)
            continue
        if inner.get(CLASS) == UNKNOWN + type(member).__name__:
            continue  # A validator has restored it.
        declared = shape.at(name)
        own = declared.tagged(inner[TAG]) if TAG in inner else declared.narrowed(member)
        needs_own_reading = isinstance(own, Anything) or CLASS in inner or KEYS in inner
        if needs_own_reading or (TAG in inner and not own.admits(member)):
            detailed = Field(declared).read(_stored(parts, place), inner, name)
        else:
            detailed = _with_details(own, member, parts.get(place), inner)
        if detailed is not member:
            changes[name] = detailed
    return with_state(replaced(value, changes) if changes else value, details)
