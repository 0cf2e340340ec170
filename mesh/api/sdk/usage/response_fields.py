"""Reads a provider's response alike as JSON and as an object of any client."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from enum import Enum
from typing import Any, Final

USAGE_NAMES: Final = ("usage", "usage_metadata", "usageMetadata")
#: LangChain and PydanticAI keep what the provider has said beside their own fields.
DETAILS_NAMES: Final = ("response_metadata", "provider_details")
_NESTING_MAX: Final = 4


def member(value: Any, *names: str) -> Any:
    """Return the first of these keys or attributes that *value* has; None without one."""
    found = (
        value.get(it) if isinstance(value, Mapping) else getattr(value, it, None) for it in names
    )
    return next((it for it in found if it is not None), None)


def text_of(value: Any, *names: str) -> str:
    return found if isinstance(found := member(value, *names), str) else ""


def usage_of(response: Any) -> Any:
    return member(response, *USAGE_NAMES)


def details_of(response: Any) -> Any:
    return member(response, *DETAILS_NAMES)


def plain(value: Any, depth: int = 0) -> Any:
    """Return the objects of a client as dictionaries, without their missing values."""
    if isinstance(value, Enum):
        return value.value
    if hasattr(value, "model_dump"):
        # Pydantic would warn of values that are newer than the client.
        value = value.model_dump(by_alias=True, warnings=False)
    elif dataclasses.is_dataclass(value):
        fields = {it.name: getattr(value, it.name) for it in dataclasses.fields(value)}
        # PydanticAI's usage has fields only for the usual units.
        value = getattr(value, "__dict__", {}) | fields
    elif not isinstance(value, Mapping) and hasattr(value, "__dict__"):
        value = vars(value)
    if depth < _NESTING_MAX and isinstance(value, Mapping):
        return {str(key): plain(it, depth + 1) for key, it in value.items() if it is not None}
    if depth < _NESTING_MAX and isinstance(value, list):
        return [plain(it, depth + 1) for it in value]
    return value
