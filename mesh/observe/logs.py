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
from collections import OrderedDict
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from attrs import evolve

from crdt.classes import define, field, frozen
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
#: Lines per event name and period; an estimate of what shows a pattern.
LINES_PER_PERIOD_MAX: Final = 20
PERIOD_S: Final = 60.0
#: Event names tracked at once. They are constants in this program, so there are few.
NAMES_MAX: Final = 256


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


@frozen
class _Count:
    since_s: float
    lines: int


@define(eq=False)
class LogLimiter:
    """Limits how many log lines each event name may produce per period, and counts the rest."""

    lines_max: int = LINES_PER_PERIOD_MAX
    period_s: float = PERIOD_S
    _counts: OrderedDict[str, _Count] = field(factory=OrderedDict)

    def filter(self, line: Log, *, now_s: float) -> Log | None:
        """
        Return the log line to write, or None if its event has exceeded the rate limit.

        The first line of a new period reports how many lines the previous one suppressed.
        """
        count = self._counts.get(line.event)
        suppressed = 0
        if count is None or now_s - count.since_s >= self.period_s:
            if count is not None:
                suppressed = max(count.lines - self.lines_max, 0)
            count = _Count(now_s, 0)
        count = _Count(count.since_s, count.lines + 1)
        self._counts[line.event] = count
        if len(self._counts) > NAMES_MAX:
            self._counts.popitem(last=False)
        if count.lines > self.lines_max:
            return None
        if suppressed:
            return evolve(line, fields=(*line.fields, ("swallowed_before", suppressed)))
        return line
