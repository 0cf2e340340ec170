"""
The usage of each request, from the files in which an agent keeps its conversation.

Codex and Gemini CLI print their usage only when a turn ends, and Claude Code prints a request's
before its output is known. All three note it in these files at once. OpenCode prints
neither the model nor the requests of subagents, but has both in its database.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Mapping
from typing import Any, Final, NamedTuple

from attrs import define, field

from mesh.core.allowances import Allowance, latest
from mesh.worker.agents.metering import NOTHING, Counts
from mesh.worker.sandbox.logins import parse_document

#: Longer lines are skipped.
LINE_BYTES_MAX: Final = 8 * 1024 * 1024
_REQUESTS_MAX: Final = 100_000


class Request(NamedTuple):
    """
    What one line tells of the request *key*. Several lines may tell of the same.

    Attributes:
        alias: The name by which the agent has asked for *model*.
        written: The fresh tokens that were written to the cache; *written_1h* of them for an hour.
        thread: The conversation, of the agent or a subagent, that it continues.
        is_pending: Whether it was answered, but its usage is not known yet.
        is_echo: Whether the line counts only in a session that has no better kind of line.
        allowances: What the line says of the agent's subscription.
        sets_tier: Whether *is_fast* is about the later requests of its file.
    """

    key: str
    counts: Counts = NOTHING
    model: str | None = None
    alias: str | None = None
    written: int = 0
    written_1h: int = 0
    is_fast: bool = False
    thread: str = ""
    is_pending: bool = False
    is_echo: bool = False
    allowances: tuple[Allowance, ...] = ()
    sets_tier: bool = False

    def is_free(self, free_models: Collection[str]) -> bool:
        return self.model in free_models or self.alias in free_models

    def merged(self, other: Request | None) -> Request:
        """Return all that this and an *other* line tell of the same request."""
        if other is None:
            return self
        return self._replace(
            counts=self.counts.at_least(other.counts),
            model=other.model or self.model,
            alias=other.alias or self.alias,
            written=max(self.written, other.written),
            written_1h=max(self.written_1h, other.written_1h),
            is_fast=self.is_fast or other.is_fast,
            is_pending=self.is_pending and other.is_pending,
        )

    def add_to(self, requests: dict[str, Request]) -> None:
        if len(requests) < _REQUESTS_MAX:
            requests[self.key] = self.merged(requests.get(self.key))


ReadRequest = Callable[[Mapping[str, Any]], Request | None]


@define
class Requests:
    """Follows growing files, and keeps the requests since `begin_turn`."""

    read_request: ReadRequest
    #: The first that was named in this turn.
    model: str | None = None
    #: The last that were reported in any turn.
    allowances: tuple[Allowance, ...] = field(default=(), kw_only=True)
    _offsets: dict[str, int] = field(factory=dict)
    _earlier: set[str] = field(factory=set)
    _turn: dict[str, Request] = field(factory=dict)
    #: The model that each file has named last.
    _models: dict[str, str] = field(factory=dict)
    _needs_echoes: bool = True
    #: Whether each file has last named a fast tier.
    _is_fast: dict[str, bool] = field(factory=dict)

    @property
    def turn(self) -> dict[str, Request]:
        return {key: it for key, it in self._turn.items() if self._needs_echoes or not it.is_echo}

    def begin_turn(self) -> None:
        self._earlier.update(self._turn)
        self._turn = {}
        self.model = None

    def read(self, name: str, handle: int) -> None:
        """Read the whole lines that an open file has gained. Raises OSError."""
        size = os.fstat(handle).st_size
        offset = self._offsets.get(name, 0)
        offset = offset if offset <= size else 0
        while offset < size:
            data = os.pread(handle, min(LINE_BYTES_MAX, size - offset), offset)
            *lines, rest = data.split(b"\n")
            if not lines and len(data) < LINE_BYTES_MAX:
                break
            offset += len(data) - len(rest) if lines else len(data)
            for line in lines:
                if (request := self.read_request(parse_document(line) or {})) is not None:
                    self._models[name] = request.model or self._models.get(name, "")
                    if request.sets_tier:
                        self._is_fast[name] = request.is_fast
                    is_fast = self._is_fast.get(name, request.is_fast)
                    self.add(request._replace(model=self._models[name] or None, is_fast=is_fast))
        self._offsets[name] = offset

    def add(self, request: Request) -> None:
        """Note a request, unless it is of an earlier turn. One without a key only names a model."""
        if request.allowances:
            self.allowances = latest((*self.allowances, *request.allowances))
        if request.key not in self._earlier:
            self.model = self.model or request.model
            if request.key:
                self._needs_echoes &= request.is_echo
                request.add_to(self._turn)
