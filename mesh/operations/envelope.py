"""The JSON envelope of every response, and the HTTP status of an error."""

from __future__ import annotations

import errno
import json
from collections.abc import Mapping, Sequence
from typing import Any, Final

from capability.errors import CapabilityError
from mesh.core.errors import Denied, LocalError, MeshError, StorageError, Unavailable, Unknown
from mesh.operations.version import SCHEMA_VERSION

#: HTTP statuses by exit code.
STATUS: Final = {1: 500, 2: 400, 3: 404, 4: 409, 5: 412, 6: 403, 7: 503}
#: Causes of a storage error that mean the caller named an unusable path.
_BAD_PATH: Final = frozenset({errno.ENOENT, errno.ENOTDIR, errno.EISDIR, errno.ENAMETOOLONG})


def success(data: object, warnings: Sequence[str] = ()) -> dict[str, Any]:
    """Wrap a result in the JSON response envelope, with `warnings` only if there are any."""
    envelope = {"schema_version": SCHEMA_VERSION, "data": data}
    return {**envelope, "warnings": list(warnings)} if warnings else envelope


def failure(error: MeshError) -> dict[str, Any]:
    described = {
        "code": error.code,
        "message": error.message,
        "hint": error.hint,
        "retryable": error.retryable,
    }
    if isinstance(error, Unavailable) and error.file is not None:
        described["file"] = error.file
    if isinstance(error, LocalError) and error.is_of_grants:
        described["is_of_grants"] = True
    return {"schema_version": SCHEMA_VERSION, "error": described}


def status_of(error: MeshError) -> int:
    """Return the HTTP status of *error*, from which the CLI derives its exit code."""
    if isinstance(error, StorageError) and getattr(error.__cause__, "errno", None) in _BAD_PATH:
        return 422  # Not 400, whose exit code is 2: these errors have always exited with 1.
    return 504 if isinstance(error, Unknown) else STATUS.get(error.exit_code, 500)


def as_mesh_error(error: Exception) -> MeshError:
    """Convert any exception to an error for the client. A bug reveals only its class name."""
    while isinstance(error, ExceptionGroup):  # The operation has run in a nursery.
        error = error.exceptions[0]
    if isinstance(error, MeshError):
        return error
    if isinstance(error, CapabilityError):
        return Denied(str(error))
    return MeshError(
        f"internal error in the node: {type(error).__name__}", hint="see node.log for details"
    )


def dump(document: Mapping[str, Any]) -> bytes:
    """Encode *document* as one line of UTF-8 JSON."""
    return json.dumps(document, ensure_ascii=False, separators=(",", ":")).encode() + b"\n"
