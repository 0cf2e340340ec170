"""
The usage of each request, from the files in which an agent keeps its conversation.

Codex and Gemini CLI print their usage only when a turn ends, and Claude Code prints a request's
before its output is known. All three note it in these files at once.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping
from functools import reduce
from typing import Any, Final, NamedTuple

from attrs import define, field

from mesh.worker.agents.metering import NOTHING, Counts
from mesh.worker.sandbox.logins import parse_document

#: Longer lines are skipped.
LINE_BYTES_MAX: Final = 8 * 1024 * 1024
_REQUESTS_MAX: Final = 100_000


class Request(NamedTuple):
    """What one line tells of the request *key*. Several lines may tell of the same."""

    key: str
    counts: Counts = NOTHING
    model: str | None = None


ReadRequest = Callable[[Mapping[str, Any]], Request | None]


@define
class Requests:
    """Follows growing files, and adds up the requests since `begin_turn`."""

    read_request: ReadRequest
    model: str | None = None
    _offsets: dict[str, int] = field(factory=dict)
    _earlier: set[str] = field(factory=set)
    _turn: dict[str, Counts] = field(factory=dict)

    @property
    def used(self) -> Counts:
        return reduce(Counts.plus, self._turn.values(), NOTHING)

    def begin_turn(self) -> None:
        self._earlier.update(self._turn)
        self._turn, self.model = {}, None

    def read(self, name: str, handle: int) -> None:
        """Read the whole lines that an open file has gained. Raises OSError."""
        size, offset = os.fstat(handle).st_size, self._offsets.get(name, 0)
        offset = offset if offset <= size else 0
        while offset < size:
            data = os.pread(handle, min(LINE_BYTES_MAX, size - offset), offset)
            *lines, rest = data.split(b"\n")
            if not lines and len(data) < LINE_BYTES_MAX:
                break
            offset += len(data) - len(rest) if lines else len(data)
            for line in lines:
                self._add(self.read_request(parse_document(line) or {}))
        self._offsets[name] = offset

    def _add(self, request: Request | None) -> None:
        if request is not None:
            self.model = request.model or self.model
            if request.key not in self._earlier and len(self._turn) < _REQUESTS_MAX:
                self._turn[request.key] = request.counts.at_least(
                    self._turn.get(request.key, NOTHING)
                )
