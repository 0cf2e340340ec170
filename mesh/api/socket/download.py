"""Reading an attached file through the socket, where the node must not write to a path."""

from __future__ import annotations

import base64
import hashlib
from collections.abc import Callable
from typing import IO, Any

from mesh.core.errors import Unavailable


def download(call: Callable[[str, dict[str, Any]], Any], file: str, target: IO[bytes]) -> Any:
    """Write *file* to the empty *target*, check its hash, and return its JSON document."""
    digest = hashlib.sha256()
    while True:
        part = call("file_read", {"file": file, "offset": target.tell()})
        content = base64.b64decode(part.pop("content"))
        digest.update(content)
        target.write(content)
        if not content or target.tell() >= part["size"]:
            break
    if digest.hexdigest() != part["sha256"]:
        raise Unavailable(f"{part['name']!r:.200} changed while it was read", hint="try again")
    return part
