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
    error_class.code: error_class
    for error_class in (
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
    """Log a warning from an API response; by default, it goes to standard error."""
    logging.getLogger("mesh").warning("%s", text)


def error_of(response: Mapping[str, Any]) -> MeshError:
    """Convert a JSON error response to an exception with its `code`, `hint` and `retryable`."""
    details = response["error"]
    code = str(details.get("code", "error"))
    kind = _BY_CODE.get(code) or _BY_STATUS.get(int(response.get("status", 500)), MeshError)
    error = kind(str(details.get("message", "")), hint=str(details.get("hint", "")))
    if error.code != code:
        # These are normally class attributes.
        error.code = code  # type: ignore[misc]
    if error.retryable != (retryable := bool(details.get("retryable", False))):
        error.retryable = retryable  # type: ignore[misc]
    return error
