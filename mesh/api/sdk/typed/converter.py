"""
Sending and receiving the values of one annotation.

We walk an annotation ourselves, since neither Pydantic nor cattrs takes a tag to a place within a
value. Pydantic's `TypeAdapter` also lacks attrs classes.
"""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Callable, Iterator
from enum import Enum, auto
from functools import partial
from typing import Any, Final

from mesh.api.sdk.typed.annotations import Scope, Unresolved
from mesh.api.sdk.typed.details import NO_DETAILS, REFUSED, Details, details_in, details_text
from mesh.api.sdk.typed.exactness import Change, compare, details_of
from mesh.api.sdk.typed.forms import step_form, typed_form
from mesh.api.sdk.typed.members import members_of
from mesh.api.sdk.typed.records import Model
from mesh.api.sdk.typed.shapes import ANY, Misfit, Undefined, WrongClass, read
from mesh.api.sdk.values import Changed, Packed, result_form, result_json
from mesh.core.errors import UsageError

#: What Pydantic writes in place of a `SecretStr`.
_ASTERISKS: Final = "**********"
#: The most shapes that `check` looks at. A generic class can make ever new ones of itself.
_SHAPES_MAX: Final = 5_000
_HINT: Final = "correct the value, or the annotation"
_STEP_HINT: Final = (
    "give the class the types that the step's function returns, or restore the earlier class; "
    "the task then pays nothing twice. To call only this function again, rename the step"
)


class Role(Enum):
    """What an annotation is the type of."""

    INPUT = auto()
    RESULT = auto()
    #: The result of a `@mesh.step` function.
    STEP = auto()
    #: The `returns` of `task.step`, which may ask to convert any value.
    CONVERSION = auto()


class Converter:
    """
    Any thread may use a converter. In its methods, *what* names the value for an error.

    Args:
        kind: The annotation.
        role: What it is the type of.
        namespace: The globals in which its quoted names are found.
    """

    def __init__(self, kind: Any, role: Role, namespace: dict[str, Any] | None = None) -> None:
        self.kind = kind
        self.role = role
        self._is_step = role in {Role.STEP, Role.CONVERSION}
        scope = Scope(role is not Role.INPUT, self._is_step, namespace or {})
        self._shape = scope.shape(kind)

    def check(self, what: str) -> None:
        """Refuse a type whose values cannot arrive, before any of them is paid for."""
        waiting = deque([(self._shape, False)])
        seen = set(waiting)
        while waiting and len(seen) < _SHAPES_MAX:
            shape, is_in_model = waiting.popleft()
            # A model has its own ways to read its members.
            problem = None if is_in_model else shape.obstacle()
            if problem := problem or (None if self.role is Role.CONVERSION else shape.loss()):
                message = f"{what} cannot be stored as {self._shape.name.short}: {problem}"
                if isinstance(shape, Undefined):
                    raise Unresolved(message)
                raise UsageError(message, hint="declare a type that JSON can restore")
            is_in_model |= isinstance(shape, Model)
            inner = [(field.shape, is_in_model) for field in shape.fields.values()]
            waiting.extend(it for it in inner if it not in seen)
            seen.update(inner)

    # -- sending --------------------------------------------------------------------------------

    def pack(self, value: object, what: str) -> Packed:
        """Return the stored form of *value*. Raises UsageError unless it arrives as it is."""
        if type(value) is self._shape.json_class:
            return Packed(value, result_json(value, what))
        if self._shape is ANY:
            text = self._text(value, what, partial(result_form, is_round_trip=True))
            return Packed(json.loads(text), text)
        text, details, misfit = self._trip(value, what, typed_form)
        if misfit is not None:
            raise self._error(misfit, what) from misfit.__cause__
        return Packed(json.loads(text), text, details_text(details, what))

    def pack_step(self, value: object, what: str) -> tuple[Packed, Changed | None]:
        """
        Like `pack`, but return even a value that does not fit, since it has been paid for.

        `unpack` refuses that value until the type can hold it. Only a conversion may change a
        value, and that change is returned too.
        """
        if type(value) is self._shape.json_class:
            return Packed(value, result_json(value, what)), None
        text, details, misfit = self._trip(value, what, step_form)
        if misfit is not None:
            # That form has a model's computed fields, which the model itself may forbid.
            second = self._trip(value, what, typed_form)
            if second[2] is None or not isinstance(misfit, Change):
                text, details, misfit = second
        plain = json.loads(text)
        change = self._error(misfit, what) if isinstance(misfit, Change) else None
        if misfit is not None and self.role is Role.STEP:
            details = {**details, REFUSED: 1}
            if change is not None and self._holds(plain, details):
                # Then the JSON itself has lost something, and no later type can restore that.
                raise Changed(change.message, hint=_HINT)
            change = None
        packed = Packed(plain, text, details_text(details, what))
        return packed, change if isinstance(change, Changed) else None

    def _trip(
        self, value: object, what: str, form_of: Callable[[Any], Any]
    ) -> tuple[str, Details, Misfit | None]:
        """Return the JSON and details of *value*, and why it does not arrive with them."""
        text = self._text(value, what, form_of)
        details = NO_DETAILS
        try:
            is_conversion = self.role is Role.CONVERSION
            details = details_of(value, self._shape, may_convert_records=is_conversion)
            arrived = read(self._shape, json.loads(text), details)
            while (
                further := compare(value, arrived, self._shape, details, form_of)
            ) is not details:
                arrived = self._read_again(text, further)
                details = further
        except Misfit as misfit:
            return text, details, misfit
        return text, details, None

    def _read_again(self, text: str, details: Details) -> Any:
        try:
            return read(self._shape, json.loads(text), details)
        except Misfit as misfit:
            raise Change(f"cannot be restored ({misfit})", *misfit.path) from None

    def _text(self, value: object, what: str, form_of: Callable[[Any], Any]) -> str:
        text = result_json(value, what, form_of)
        may_have_secret = _ASTERISKS in text and self.role is not Role.CONVERSION
        if may_have_secret and (place := next(_secrets(value, ""), None)) is not None:
            where = f" at {place}" if place else ""
            raise UsageError(
                f"{what} has a secret{where}, which would arrive as asterisks",
                hint="every member can read a task; pass the secret's name, and let the worker "
                "look it up",
            )
        return text

    # -- receiving ------------------------------------------------------------------------------

    def unpack(self, plain: Any, details: str, what: str) -> Any:
        """Return the value of a stored form. The UsageError names the field that does not fit."""
        if type(plain) is self._shape.json_class:
            return plain
        try:
            return self._read(plain, details_in(details))
        except Misfit as misfit:
            raise self._error(misfit, what) from misfit.__cause__

    def _read(self, plain: Any, details: Details) -> Any:
        value = read(self._shape, plain, details)
        if REFUSED in details:
            compare(plain, value, self._shape, details, step_form)
        return value

    def _holds(self, plain: Any, details: Details) -> bool:
        try:
            self._read(plain, details)
        except Misfit:
            return False
        return True

    def _error(self, misfit: Misfit, what: str) -> UsageError:
        name = self._shape.name.short
        hint = _STEP_HINT if self._is_step else _HINT
        if isinstance(misfit, Change):
            change = f"{misfit.place or 'it'} {misfit}"
            return Changed(f"{what} would change as {name}: {change}", hint=hint)
        where = f" at {misfit.place}" if misfit.path else ""
        error = Changed if isinstance(misfit, WrongClass) else UsageError
        return error(f"{what} does not fit {name}: {misfit}{where}", hint=hint)


def _secrets(value: Any, place: str) -> Iterator[str]:
    if hasattr(value, "get_secret_value"):
        yield place
    for name, member in (members_of(value) or {}).items():
        yield from _secrets(member, f"{place}[{name!r:.40}]")
