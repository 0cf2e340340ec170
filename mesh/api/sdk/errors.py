"""Conversion of a node's error responses to exception classes."""

from __future__ import annotations

import logging
from collections.abc import Mapping
from typing import Any, Final

from mesh.core.errors import (
    BackPressure,
    Conflict,
    Denied,
    MeshError,
    NotFound,
    Precondition,
    StorageError,
    Unavailable,
    Unknown,
    UsageError,
)

_BY_CODE: Final = {
    each.code: each
    for each in (
        UsageError,
        NotFound,
        Conflict,
        Precondition,
        Denied,
        Unavailable,
        BackPressure,
        Unknown,
        StorageError,
    )
}
_BY_STATUS: Final[Mapping[int, type[MeshError]]] = {
    400: UsageError,
    403: Denied,
    404: NotFound,
    409: Conflict,
    412: Precondition,
    413: UsageError,
    503: Unavailable,
    504: Unknown,
}


def log_warning(text: str) -> None:
    """Report an operation's warning. Unless logging is configured, it goes to standard error."""
    logging.getLogger("mesh").warning("%s", text)


def error_of(answer: Mapping[str, Any]) -> MeshError:
    """Return the error in *answer*, with the node's own `code`, `hint` and `retryable`."""
    told = answer["error"]
    code = str(told.get("code", "error"))
    kind = _BY_CODE.get(code) or _BY_STATUS.get(int(answer.get("status", 500)), MeshError)
    error = kind(str(told.get("message", "")), hint=str(told.get("hint", "")))
    if error.code != code:
        # These are normally class attributes.
        error.code = code  # type: ignore[misc]
    if error.retryable != (retryable := bool(told.get("retryable", False))):
        error.retryable = retryable  # type: ignore[misc]
    return error
