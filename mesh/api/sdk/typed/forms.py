"""The JSON of a typed value. Its type can restore it, so more classes have a form than usual."""

from __future__ import annotations

import json
from collections import deque
from collections.abc import Iterable, Mapping
from contextlib import suppress
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, Final

from mesh.api.sdk.values import plain_value, result_form

if TYPE_CHECKING:
    from pydantic import TypeAdapter

#: The form of bytes outside a Pydantic model, which has a setting of its own.
BYTES_FORM: Final = "base64"


def typed_form(value: Any, *, is_round_trip: bool = True) -> Any:
    """Like `result_form`, but also for sets, any keys, and the classes that Pydantic knows."""
    if (form := result_form(value, is_round_trip=is_round_trip, is_typed=True)) is not value:
        return form
    if isinstance(value, Mapping):
        return {key_text(key): member for key, member in value.items()}
    if isinstance(value, set | frozenset):
        return in_order(value)
    if isinstance(value, deque):
        return list(value)
    with suppress(Exception):
        return adapter_of(value.__class__, BYTES_FORM).dump_python(value, mode="json")
    return value


#: The form of a step's result, in which a Pydantic model has its computed fields.
step_form = partial(typed_form, is_round_trip=False)


def json_of(value: object) -> Any:
    """Return the JSON value of a typed value, or raise UsageError."""
    # Otherwise a subclass of a scalar, such as an enum, would stay as it is.
    return json.loads(json.dumps(plain_value(value, "it", typed_form)))


def in_order(members: Iterable[Any]) -> list[Any]:
    """Sort a set by its members' JSON, so that each process gives it the same form."""
    return sorted(members, key=lambda it: json.dumps(json_of(it)))


def key_text(key: object) -> str:
    plain = json_of(key)
    return plain if isinstance(plain, str) else json.dumps(plain)


@lru_cache(maxsize=256)
def adapter_of(kind: Any, bytes_form: Any) -> TypeAdapter[Any]:
    """Return Pydantic's converter for a class. Raises an error if it has no JSON form there."""
    from pydantic import TypeAdapter  # noqa: PLC0415 - slow to import

    adapter = TypeAdapter(kind, config={"ser_json_bytes": bytes_form, "val_json_bytes": bytes_form})
    adapter.json_schema()
    return adapter
