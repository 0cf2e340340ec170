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
from functools import cached_property, partial
from typing import Any, Final, NoReturn

from mesh.api.sdk.typed.annotations import Scope, Unresolved
from mesh.api.sdk.typed.details import (
    LOST,
    NO_DETAILS,
    REFUSED,
    Details,
    as_in_0_12,
    details_in,
    details_text,
)
from mesh.api.sdk.typed.exactness import Change, Loss, check_constraints, compare, details_of
from mesh.api.sdk.typed.forms import step_form, typed_form
from mesh.api.sdk.typed.members import members_of
from mesh.api.sdk.typed.records import Model
from mesh.api.sdk.typed.shapes import UNTYPED, Misfit, Shape, Undefined, Unread, WrongClass, read
from mesh.api.sdk.values import Changed, Packed, result_form, result_json
from mesh.core.errors import UsageError
from mesh.core.json_values import is_compared

#: What Pydantic writes in place of a `SecretStr`.
_ASTERISKS: Final = "**********"
#: The most shapes that `check` looks at. A generic class can make ever new ones of itself.
_SHAPES_MAX: Final = 5_000
_HINT: Final = "correct the value, or the annotation"
_STEP_HINT: Final = (
    "give the class the types that the step's function returns, or restore the earlier class; "
    "the task then pays nothing twice. To call only this function again, rename the step"
)
_LOST_HINT: Final = (
    "make it a field that the JSON has, and rename the step to call its function again; or remove "
    "the annotation to get the stored JSON"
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
        self._scope = Scope(role is not Role.INPUT, self._is_step, namespace or {})
        self._shape = self._scope.shape(kind)

    def check(self, what: str) -> None:
        """Refuse a type whose values cannot arrive, before any of them is paid for."""
        for shape, is_in_model in self._shapes():
            # A model has its own ways to read its members.
            problem = None if is_in_model else shape.obstacle()
            if problem := problem or (None if self.role is Role.CONVERSION else shape.loss()):
                self._refuse_type(what, shape, problem)

    def check_arguments(self, what: str) -> None:
        """Like `check`, but only for types with unread arguments, which no later code can fix."""
        for shape, is_in_model in self._shapes():
            if isinstance(shape, Unread) and not is_in_model:
                self._refuse_type(what, shape, shape.obstacle())

    @cached_property
    def is_plain(self) -> bool:
        """Whether two inputs of this type are the same if their JSON is."""
        return not any(shape.has_details for shape, _ in self._shapes())

    @cached_property
    def has_sets_in_models(self) -> bool:
        return any(is_in_model and it.cls in {set, frozenset} for it, is_in_model in self._shapes())

    def _refuse_type(self, what: str, shape: Shape, problem: str) -> NoReturn:
        message = f"{what} cannot be stored as {self._shape.name.short}: {problem}"
        if isinstance(shape, Undefined):
            raise Unresolved(message)
        raise UsageError(message, hint="declare a type that JSON can restore")

    def _shapes(self) -> Iterator[tuple[Shape, bool]]:
        """Yield each shape of the type, and whether it is within a Pydantic model."""
        waiting = deque([(self._shape, False)])
        seen = set(waiting)
        while waiting and len(seen) < _SHAPES_MAX:
            shape, is_in_model = waiting.popleft()
            yield shape, is_in_model
            is_in_model |= isinstance(shape, Model)
            inner = [(field.shape, is_in_model) for field in shape.fields.values()]
            waiting.extend(it for it in inner if it not in seen)
            seen.update(inner)

    # -- sending --------------------------------------------------------------------------------

    def pack(self, value: object, what: str) -> Packed:
        """Return the stored form of *value*. Raises UsageError unless it arrives as it is."""
        if type(value) is self._shape.json_class:
            return Packed(value, result_json(value, what))
        if self._shape is UNTYPED:
            text = self._text(value, what, partial(result_form, is_round_trip=True))
            return Packed(json.loads(text), text)
        text, details, misfit = self._trip(value, what, typed_form)
        if misfit is not None:
            raise self._error(misfit, what) from misfit.__cause__
        return Packed(json.loads(text), text, details_text(details, what))

    def pack_step(self, value: object, what: str) -> tuple[Packed, Changed | None]:
        """
        Like `pack`, but return even a value that does not fit, since it has been paid for.

        `unpack` refuses that value until the type can hold it, or for ever if its JSON has lost
        something. Only a conversion may change a value, and that change is returned too.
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
        if misfit is not None and (self.role is Role.STEP or isinstance(misfit, Loss)):
            details = {**details, REFUSED: 1}
            if isinstance(misfit, Loss) or (change is not None and self._holds(plain, details)):
                # Then the JSON itself has lost something, and no later type can restore that.
                details = {**details, LOST: getattr(misfit, "field", "")}
            change = None
        elif misfit is not None and change is None:
            details = {**details, REFUSED: 0}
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
            if self._scope.constrained:
                check_constraints(arrived, self._shape)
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
            if LOST in (found := details_in(details)):
                part = f"the value of {found[LOST]!s:.80}" if found[LOST] else "a part of the value"
                raise Changed(f"{what} was stored without {part}", hint=_LOST_HINT)
            return self._read(plain, found)
        except Misfit as misfit:
            raise self._error(misfit, what) from misfit.__cause__

    def is_same(self, text: str, details: str, stored_text: str, stored_details: str) -> bool:
        """
        Whether an input is a stored one, whose JSON differs at most in its order.

        If an earlier release or another program has stored it, the details that it may lack for
        that reason are not compared. Otherwise a repeated call would pay twice.
        """
        own = details_in(details)
        if not is_compared(stored_details):
            own = as_in_0_12(own) if stored_details else NO_DETAILS
        try:
            value = read(self._shape, json.loads(text), own)
            stored = read(self._shape, json.loads(stored_text), details_in(stored_details))
            # One side may lack what the other has, so compare both ways.
            pairs = (value, stored), (stored, value)
            return not any(compare(*it, self._shape, NO_DETAILS, typed_form) for it in pairs)
        except Misfit:
            return False

    def _read(self, plain: Any, details: Details) -> Any:
        value = read(self._shape, plain, details)
        if details.get(REFUSED):
            compare(plain, value, self._shape, details, step_form)
        # The sender of a result has checked it, but any program may have written an input.
        if self._scope.constrained and (REFUSED in details or self.role is Role.INPUT):
            check_constraints(value, self._shape)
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
