"""
A step's exception as JSON, and the exception that a later run gets in its place.

The handler must take the same path as before, so the rebuilt error has what handlers usually test:
its class, message and simple attributes, parts of its request and response, its cause, and the
exceptions of a group. The JSON may come from any member of the mesh, so nothing is imported or
unpickled, and no `__init__` runs.

An error is stored when its fallback begins. If it were stored with the fallback's result, a kill in
between would let the next run pay through both the failed step and the fallback.
"""

from __future__ import annotations

import inspect
import io
import json
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from decimal import Decimal
from enum import Enum
from functools import lru_cache, partial
from typing import Any, Final

from mesh.api.sdk.raised.classes import loaded_class, name_of_class
from mesh.api.sdk.raised.step_responses import (
    NOT_STORED,
    Headers,
    StoredRequest,
    StoredResponse,
    described_request,
)

#: How many exceptions are stored for one step, counting causes and members of groups; and how many
#: characters of each exception's message and attributes. Together they stay below the limit of a
#: step's result. Guesses.
_ERRORS_MAX: Final = 12
_MESSAGE_CHARACTERS_MAX: Final = 20_000
_ATTRIBUTES_CHARACTERS_MAX: Final = 20_000
_DEPTH_MAX: Final = 10
_CLASSES_CACHED_MAX: Final = 256
#: The attributes in which clients keep a response's headers.
_HEADERS: Final = frozenset({"headers", "hdrs", "litellm_response_headers"})
_SECRET_HEADERS: Final = frozenset({"authorization", "set-cookie"})
_MARK: Final = "_mesh_is_rebuilt"


def is_rebuilt(error: BaseException) -> bool:
    """Whether *error* is replayed from an earlier run, and so says nothing about this worker."""
    return _MARK in vars(error)


def message_of(error: BaseException) -> str:
    try:
        return str(error)
    except Exception:  # noqa: BLE001 - its `__str__` is broken
        return ""


# -- describing -----------------------------------------------------------------------------------


def described(error: BaseException, mask: Callable[[str], str]) -> dict[str, Any]:
    """Return *error* as JSON. *mask* hides the secrets in a text."""
    return _Describer(mask).describe(error)


class _Describer:
    def __init__(self, mask: Callable[[str], str]) -> None:
        self._mask = mask
        self._errors_left = _ERRORS_MAX

    def describe(self, error: BaseException) -> dict[str, Any]:
        self._errors_left -= 1
        classes = [it for it in type(error).__mro__ if issubclass(it, Exception)]
        description: dict[str, Any] = {
            "classes": [name_of_class(it) for it in classes],
            "message": self._text(message_of(error))[:_MESSAGE_CHARACTERS_MAX],
            "attributes": {},
            "headers": {},
        }
        room = _ATTRIBUTES_CHARACTERS_MAX
        for name, value in _attributes(error):
            # An attribute that is not simple is left out.
            with suppress(Exception):
                part, form = self._attribute(name, value)
                size = len(name) + len(json.dumps(form, allow_nan=False))
                if size <= room:
                    description[part][name] = form
                    room -= size
        with suppress(Exception):
            description["response"] = self._response(error.response)  # type: ignore[attr-defined]
        with suppress(Exception):
            request = described_request(error)
            description["request"] = {name: self._text(it) for name, it in request.items()}
        if isinstance(error, BaseExceptionGroup):
            description["title"] = self._text(error.message)[:_MESSAGE_CHARACTERS_MAX]
            description["members"] = self._members(error)
        if error.__cause__ is not None and self._errors_left > 0:
            description["cause"] = self.describe(error.__cause__)
        return description

    def _members(self, group: BaseExceptionGroup[BaseException]) -> list[dict[str, Any]]:
        return [self.describe(member) for member in group.exceptions if self._errors_left > 0]

    def _attribute(self, name: str, value: Any) -> tuple[str, Any]:
        if name in _HEADERS:
            return "headers", self._headers(value)
        return "attributes", self._simple(value)

    def _response(self, response: Any) -> dict[str, Any]:
        status = response.status_code if hasattr(response, "status_code") else response.status
        return {"status": int(status), "headers": self._headers(getattr(response, "headers", {}))}

    def _headers(self, headers: Any) -> dict[str, str]:
        kept = {}
        room = _ATTRIBUTES_CHARACTERS_MAX
        for name, value in headers.items():
            room -= len(str(name)) + len(str(value))
            if room >= 0 and str(name).lower() not in _SECRET_HEADERS:
                kept[self._text(str(name))] = self._text(str(value))
        return kept

    def _simple(self, value: Any, depth: int = 0) -> Any:
        """Return *value* as JSON, with its type wherever JSON has none for it."""
        if depth > _DEPTH_MAX:
            raise TypeError("it nests too deeply, or contains itself")
        simple = partial(self._simple, depth=depth + 1)
        match value:
            case Enum():
                return {"enum": name_of_class(type(value)), "value": simple(value.value)}
            case str():
                return self._text(value)
            case int() | float() | None:
                return value
            case list():
                return [simple(member) for member in value]
            case tuple():
                return {"tuple": [simple(member) for member in value]}
            case dict():
                return {"dict": [[simple(key), simple(member)] for key, member in value.items()]}
            case Decimal():
                return {"decimal": str(value)}
            case bytes():
                return {"bytes": self._text(value.decode("latin-1"))}
        raise TypeError(f"a {type(value).__name__} is not simple")

    def _text(self, text: str) -> str:
        return self._mask(text).encode(errors="replace").decode()


def _attributes(error: BaseException) -> Iterator[tuple[str, Any]]:
    yield "args", error.args
    # `errno` and the fields of a class with slots are not in the instance's dictionary.
    for kind in type(error).__mro__:
        for name, member in vars(kind).items():
            is_slot = inspect.ismemberdescriptor(member) and not name.startswith("__")
            if is_slot and (value := getattr(error, name, None)) is not None:
                yield name, value
    yield from ((name, value) for name, value in list(vars(error).items()) if name != _MARK)


# -- rebuilding -----------------------------------------------------------------------------------


def rebuilt(description: Mapping[str, Any]) -> Exception:
    """Rebuild a stored error. If its class is not loaded, use the nearest base class that is."""
    members = [rebuilt(member) for member in description.get("members", ())]
    error = _nearest_error({**description, "members": members})
    if cause := description.get("cause"):
        BaseException.__setattr__(error, "__cause__", rebuilt(cause))
    return error


def _nearest_error(description: Mapping[str, Any]) -> Exception:
    for name in description["classes"]:
        if (kind := loaded_class(name, Exception)) is not None:
            # A class that cannot be made without its `__init__` gives way to its base.
            with suppress(Exception):
                return _with_message(kind, description)
    return _instance(Exception, description)


def _with_message(kind: Any, description: Mapping[str, Any]) -> Exception:
    error = _instance(kind, description)
    if message_of(error) != description["message"]:
        # The class's `__str__` reads something that is not stored. Handlers pass the message on to
        # models, so use a subclass that returns the original message.
        with suppress(Exception):
            error = _instance(_with_fixed_message(kind), description)
    return error


@lru_cache(maxsize=_CLASSES_CACHED_MAX)
def _with_fixed_message(kind: type[Exception]) -> type[Exception]:
    members = {
        "__module__": kind.__module__,
        "__qualname__": kind.__qualname__,
        "__str__": lambda error: vars(error)[_MARK],
        _MARK: True,
    }
    return type(kind.__name__, (kind,), members)


def _instance(kind: type[Exception], description: Mapping[str, Any]) -> Exception:
    error: Exception = _bare_instance(kind, description)
    attributes: dict[str, Any] = {"args": [description["message"]]}
    for name, form in description["attributes"].items():
        with suppress(Exception):  # Its enum is not loaded, or has changed.
            attributes[name] = _value_of(form)
    attributes |= {name: Headers(it) for name, it in description["headers"].items()}
    attributes = _request_and_response(description, attributes)
    for name, value in attributes.items():
        if name == "__notes__" or not name.startswith("__"):
            with suppress(Exception):  # It is read-only.
                BaseException.__setattr__(error, name, value)
    vars(error)[_MARK] = description["message"]
    return error


def _request_and_response(description: Mapping[str, Any], stored: dict[str, Any]) -> dict[str, Any]:
    """Return the *stored* attributes, with stand-ins for an HTTP error's request and response."""
    request = StoredRequest()
    attributes: dict[str, Any] = {}
    if "request" in description:
        request = StoredRequest.of(description["request"])
    if "request" in description or "response" in description:
        attributes["request"] = request
    if "urllib.error:HTTPError" in description["classes"]:
        attributes["read"] = io.BytesIO(NOT_STORED.encode()).read
    attributes |= stored
    if response := description.get("response"):
        headers = Headers(response["headers"])
        attributes["response"] = StoredResponse(response["status"], headers, request)
    return attributes


def _value_of(form: Any) -> Any:
    match form:
        case {"enum": name, "value": value}:
            return loaded_class(name, Enum)(_value_of(value))
        case {"tuple": members}:
            return tuple(map(_value_of, members))
        case {"dict": items}:
            return {_value_of(key): _value_of(member) for key, member in items}
        case {"decimal": text}:
            return Decimal(text)
        case {"bytes": text}:
            return text.encode("latin-1")
        case list():
            return list(map(_value_of, form))
    return form


def _bare_instance(kind: Any, description: Mapping[str, Any]) -> Any:
    if issubclass(kind, BaseExceptionGroup):
        return BaseExceptionGroup.__new__(kind, description["title"], description["members"])
    if hasattr(kind, "from_exception_data"):
        # Pydantic's ValidationError, by which agents decide to ask their model again.
        return kind.from_exception_data("a stored step", [])
    builtin = next(it for it in kind.__mro__ if it.__module__ == "builtins")
    return builtin.__new__(kind)
