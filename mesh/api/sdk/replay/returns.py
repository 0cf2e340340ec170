"""
`returns=`: converts a step's JSON to the user's class, without silently changing a value.

A conversion that is surely wrong is refused. The caller warns of any other difference from what the
step's function has returned.
"""

from __future__ import annotations

import inspect
import json
from collections.abc import Mapping
from contextlib import suppress
from copy import deepcopy
from datetime import time
from decimal import Decimal
from functools import cache
from typing import TYPE_CHECKING, Any, Final, TypeAlias
from uuid import UUID

from mesh.api.sdk.replay.defaults import accept_own_defaults, model_with_own_defaults
from mesh.api.sdk.values import fields_of, result_json, usual_form
from mesh.core.errors import UsageError

if TYPE_CHECKING:
    from cattrs import Converter

#: What a step returns without `returns`.
JsonValue: TypeAlias = dict[str, "JsonValue"] | list["JsonValue"] | str | int | float | bool | None
#: Stands for the return value of a step's function when the result is replayed instead.
NOT_COMPUTED: Final[Any] = object()


def text_for(value: object, kind: Any, step: str) -> str:
    """Return the result of the step *step* as JSON; if possible, as JSON that *kind* accepts."""
    name = f"the result of step {step!r}"
    text = result_json(value, name)
    if kind is not None:
        # A model's ordinary dump has its computed fields, which the model itself may forbid.
        own_text = result_json(value, name, is_round_trip=True)
        if own_text != text and not _fits(text, kind) and _fits(own_text, kind):
            return own_text
    return text


def _fits(text: str, kind: Any) -> bool:
    with suppress(UsageError):
        restored(text, kind, "")
        return True
    return False


def restored(text: str, kind: Any, step: str) -> Any:
    """Return the value of the step *step* from its JSON; as an instance of *kind*, if given."""
    value = json.loads(text)
    if kind is None:
        return value
    from cattrs import transform_error  # noqa: PLC0415 - slow to import

    try:
        return _converter().structure(value, kind)
    except Exception as error:
        problems = str(error)
        if isinstance(error, ExceptionGroup):
            problems = "; ".join(transform_error(error, format_exception=problem_of))
        wanted = getattr(kind, "__name__", kind)
        raise UsageError(
            f"the result of step {step!r} does not fit {wanted}: {problems}",
            hint="give the class the types that the step's function returns, or restore the "
            "earlier class; `mesh redrive TASK` then pays nothing twice. To call only this "
            "function again, rename the step",
        ) from error


class Lossy(ValueError):
    """A conversion would change the meaning of a value."""


def problem_of(error: BaseException, kind: type | None) -> str:
    from cattrs.v import format_exception  # noqa: PLC0415 - as above

    return str(error) if isinstance(error, Lossy) else format_exception(error, kind)


@cache
def _converter() -> Converter:
    return new_converter()


def new_converter() -> Converter:
    from cattrs.preconf.json import make_converter  # noqa: PLC0415 - as above

    converter: Converter = make_converter()
    converter.register_structure_hook(bool, _as_bool)
    converter.register_structure_hook(int, _as_int)
    converter.register_structure_hook(str, _as_text)
    converter.register_structure_hook(UUID, lambda value, _: UUID(value))
    converter.register_structure_hook(Decimal, lambda value, _: Decimal(str(value)))
    converter.register_structure_hook(time, lambda value, _: time.fromisoformat(value))
    accept_own_defaults(converter)
    converter.register_structure_hook_func(lambda kind: hasattr(kind, "model_dump"), _as_model)
    return converter


def _as_bool(value: Any, _: type) -> bool:
    if isinstance(value, str):
        raise Lossy(f"the text {value!r:.40} is no bool")
    return bool(value)


def _as_int(value: Any, kind: type[int]) -> int:
    if isinstance(value, float) and not value.is_integer():
        raise Lossy(f"{value} is no whole number")
    return kind(value)


def _as_text(value: Any, kind: type[str]) -> str:
    if value is None:
        raise Lossy("None is no text")
    return kind(value)


def _as_model(value: Any, model: Any) -> Any:
    """Return a Pydantic model. Its dump has the names of its fields, and not their aliases."""
    takes_names = "by_name" in inspect.signature(model.model_validate_json).parameters
    options = {"by_name": True} if takes_names else {}

    def validate(dump: Any) -> Any:
        return model.model_validate_json(json.dumps(dump), **options)

    try:
        return validate(value)
    except ValueError as error:
        if isinstance(value, dict) and _is_response_class(model):
            return model.model_construct(**value)
        if (instance := model_with_own_defaults(deepcopy(value), error, validate)) is None:
            raise
        return instance


def _is_response_class(model: type) -> bool:
    """
    Whether *model* belongs to a client that does not validate, such as OpenAI's or Anthropic's.

    When such a client calls another provider, a response may have values that the client's classes
    do not allow. These clients are recognized by a base class with `to_dict` and `construct`. That
    `construct` builds the nested models too, without validation.
    """
    return any({"construct", "to_dict"} <= vars(base).keys() for base in model.__mro__)


def changed_part(computed: Any, value: Any, place: str = "") -> str | None:
    """Describe the first part in which *value* differs from what a function has *computed*."""
    if computed is NOT_COMPUTED:
        return None
    pairs = _paired_members(computed, value)
    if pairs is None:
        if _is_same(computed, value):
            return None
        return f"{place or 'it'} was {computed!r:.60}, and is {value!r:.60}"
    for name, before, after in pairs:
        if change := changed_part(before, after, f"{place}[{name!r:.40}]"):
            return change
    return None


def _paired_members(computed: Any, value: Any) -> list[tuple[Any, Any, Any]] | None:
    """Return each member's name and its two values; None unless both have the same shape."""
    if hasattr(computed, "tolist"):  # A NumPy array.
        computed = computed.tolist()
    before = computed if isinstance(computed, Mapping) else fields_of(computed)
    after = value if isinstance(value, Mapping) else fields_of(value)
    if before is not None and after is not None:
        # Compare only the members that the function has returned. A default that the class has
        # added does not count as a change.
        after = {**_by_alias(value), **{str(usual_form(key)): it for key, it in after.items()}}
        return [(name, member, after.get(name)) for name, member in before.items()]
    are_sequences = isinstance(computed, list | tuple) and isinstance(value, list | tuple)
    if are_sequences and len(computed) == len(value):
        return list(zip(range(len(value)), computed, value, strict=True))
    return None


def _by_alias(value: Any) -> dict[str, Any]:
    fields = getattr(type(value), "model_fields", {})
    return {it.alias: getattr(value, name, None) for name, it in fields.items() if it.alias}


def _is_same(computed: Any, value: Any) -> bool:
    """Whether the two are equal, or one is the other's JSON form, as for a date and its text."""
    with suppress(Exception):
        if isinstance(value, set | frozenset):
            return sorted(map(usual_form, computed)) == sorted(map(usual_form, value))
        if isinstance(value, Decimal):
            return Decimal(str(computed)) == value
        if isinstance(computed, str) and hasattr(value, "fromisoformat"):
            return bool(value.fromisoformat(computed) == value)
        return bool(computed == value or usual_form(computed) == usual_form(value))
    return False
