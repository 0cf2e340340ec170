"""What a record holds beside its fields. JSON lacks it, so the class must make it again."""

from __future__ import annotations

import sys
from enum import Enum
from functools import cached_property
from pathlib import Path
from typing import Any, Final

from crdt.memo import memoized
from mesh.api.sdk.typed.members import CLASSES_MAX, are_equal, is_model
from mesh.api.sdk.values import field_names

#: The packages of providers and frameworks, and the beginnings of their families' names. Their
#: responses keep notes on the request in private attributes, and any object under `Any`.
_LIBRARIES: Final = frozenset(
    {
        *("agents", "anthropic", "autogen", "cohere", "crewai", "google", "groq", "langchain"),
        *("langgraph", "litellm", "llama", "mcp", "mistralai", "ollama", "openai", "openrouter"),
        *("pydantic_ai", "together"),
    }
)
#: A note on the request, in a response of any library.
_REQUEST_ID: Final = "_request_id"
_MISSING: Final = object()


@memoized(CLASSES_MAX)
def is_unvalidated_response(cls: type) -> bool:
    """
    Whether the class is of a client that does not validate, such as OpenAI's or Anthropic's.

    When such a client calls another provider, a response may have values that its classes do not
    allow. These clients are recognized by a base class with `to_dict` and `construct`. That
    `construct` builds the nested models too, without validation.
    """
    return any({"construct", "to_dict"} <= vars(base).keys() for base in cls.__mro__)


@memoized(CLASSES_MAX)
def is_response(cls: type) -> bool:
    """Whether the class is a provider's or a framework's."""
    package = cls.__module__.partition(".")[0]
    if package not in _LIBRARIES and package.partition("_")[0] not in _LIBRARIES:
        return is_unvalidated_response(cls)
    # A program's own module may have such a name too.
    return _is_installed(package)


def _is_installed(package: str) -> bool:
    paths = getattr(sys.modules.get(package), "__path__", ())
    return any(Path(path).parent.name in {"site-packages", "dist-packages"} for path in paths)


def lost_attribute(sent: Any, arrived: Any) -> str | None:
    """Return the name of a private attribute that differs between two records of one class."""
    before = _private_state(sent)
    if not before or is_response(type(sent)):
        return None
    after = _private_state(arrived)
    changed = (name for name, it in before.items() if not _is_alike(it, after.get(name, _MISSING)))
    return next((name for name in changed if name != _REQUEST_ID), None)


def _private_state(record: Any) -> dict[str, Any]:
    cls = type(record)
    if is_model(cls):
        return getattr(record, "__pydantic_private__", None) or {}
    attributes = getattr(record, "__dict__", {})
    return {
        name: attributes[name]
        for name in sorted(attributes.keys() - (field_names(record.__class__) or ()))
        if not name.startswith("__") and not isinstance(getattr(cls, name, None), cached_property)
    }


def _is_alike(one: object, other: object) -> bool:
    """An object without equality, such as a lock or a client, needs only its class."""
    has_equality = type(one).__eq__ is not object.__eq__ or isinstance(one, Enum) or callable(one)
    return are_equal(one, other) if has_equality else type(one) is type(other)
