"""
The node's log: one JSON line per `Log` effect, in a rotating file.

The log must not contain secrets. Fields whose name suggests a secret are replaced, and byte
strings, which include all keys and seeds, are truncated to an identifying prefix.
"""

from __future__ import annotations

import contextlib
import json
import logging
import os
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from crdt.classes import define, field
from mesh.core.effects import Log

#: The size of one log file. The previous file is kept, so the log takes twice this.
LOG_BYTES_MAX: Final = 8 * 1024 * 1024
#: The length of a text field, which may contain text from a peer.
FIELD_CHARACTERS_MAX: Final = 500
#: Bytes are shown as this many hex digits, enough to tell keys apart.
BYTES_HEX_DIGITS: Final = 16
#: Full hex ids are truncated to the same prefix, so an id looks the same in every log.
_ID_DIGITS: Final = frozenset({32, 64})
_HEX: Final = frozenset("0123456789abcdef")
SECRET_WORDS: Final = ("secret", "seed", "password", "passphrase", "private", "ticket", "token")


@define(eq=False)
class RotatingFile:
    """An append-only file that is renamed to NAME.1 when full, replacing the previous one."""

    path: Path
    bytes_max: int = LOG_BYTES_MAX
    lost_lines: int = 0
    _descriptor: int | None = None
    _bytes: int = 0

    def write(self, line: str) -> None:
        """Append *line*. On a full disk, count it as lost: logging must not stop a node."""
        data = line.encode("utf-8", errors="backslashreplace") + b"\n"
        try:
            if self._descriptor is None or self._bytes + len(data) > self.bytes_max:
                self._open(len(data))
            assert self._descriptor is not None
            os.write(self._descriptor, data)
            self._bytes += len(data)
        except OSError:
            self.lost_lines += 1

    def _open(self, wanted: int) -> None:
        self.close()
        size = self.path.stat().st_size if self.path.exists() else 0
        if size and size + wanted > self.bytes_max:
            self.path.replace(self.path.with_name(self.path.name + ".1"))
            size = 0
        flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
        self._descriptor = os.open(self.path, flags, 0o600)
        self._bytes = size

    def close(self) -> None:
        """Close the file; the next line reopens it."""
        if self._descriptor is not None:
            with contextlib.suppress(OSError):
                os.close(self._descriptor)
            self._descriptor = None


def safe(name: str, value: object) -> object:
    """Return a log field's value, hidden if its *name* suggests a secret and truncated if long."""
    if any(word in name.lower() for word in SECRET_WORDS):
        return "(hidden)"
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value).hex()[:BYTES_HEX_DIGITS]
    if isinstance(value, bool | int | float) or value is None:
        return value
    if isinstance(value, tuple | list):
        return [safe(name, item) for item in value[:32]]
    text = str(value)
    if len(text) in _ID_DIGITS and not set(text) - _HEX:
        return text[:BYTES_HEX_DIGITS]
    return text if len(text) <= FIELD_CHARACTERS_MAX else text[:FIELD_CHARACTERS_MAX] + "…"


@define(eq=False)
class NodeLog:
    """Writes a node's diagnostic messages as JSON lines to its own rotating log file."""

    file: RotatingFile
    level_min: int = logging.INFO
    #: Ids added to every line, to identify the node when several logs are merged.
    ids: Mapping[str, bytes] = field(factory=dict)

    @classmethod
    def at(
        cls, path: Path, *, level: str = "info", ids: Mapping[str, bytes] | None = None
    ) -> NodeLog:
        """Return a log that writes to *path*, creating the file with the first line."""
        return cls(RotatingFile(path), level_min=_number(level), ids=ids or {})

    def __call__(self, line: Log) -> None:
        """Write *line* unless it is below the minimum level."""
        if _number(line.level) < self.level_min:
            return
        # The standard keys win, so a field cannot impersonate another event or node.
        record = {**dict(line.fields), "level": line.level, **self.ids}
        shown = {name: safe(name, value) for name, value in record.items()}
        at = datetime.now(UTC).isoformat(timespec="microseconds")[:-6] + "Z"
        self.file.write(json.dumps(shown | {"at": at, "event": line.event}, ensure_ascii=False))

    def close(self) -> None:
        """Close the file."""
        self.file.close()


def _number(level: str) -> int:
    return logging.getLevelNamesMapping().get(level.upper(), logging.INFO)
