"""Waiting for tasks to end, and reading their results back as values."""

from __future__ import annotations

import json
import math
from collections.abc import Callable, Mapping
from contextlib import suppress
from itertools import count, takewhile
from typing import TYPE_CHECKING, Any, Final

import anyio

from mesh.api.sdk.errors import TaskFailed, log_warning
from mesh.api.sdk.helpers import RETRY_S
from mesh.core.errors import BackPressure, Precondition, Unavailable, UsageError

if TYPE_CHECKING:
    from mesh.api.sdk.session import Session

#: How long one call waits. The node then says why, and reads all the tasks again.
WAIT_S: Final = 5.0
_POLL_S: Final = 0.2
_END_STAGES: Final = {
    "completed": "done",
    "cancelled": "cancelled",
    "failed": "failed",
    "expired": "failed",
}


def value_of(end: Mapping[str, Any]) -> Any:
    """Return the result of a task that has ended. Raises TaskFailed unless it is done."""
    if end["stage"] != "done":
        raise TaskFailed.of(end["id"], end["stage"], end["text"])
    if end["is_json"]:
        # A redaction may have broken it.
        with suppress(ValueError):
            return json.loads(end["text"])
    return end["text"]


class Awaited:
    """Tasks whose ends are awaited; `why` explains the last wait in vain."""

    def __init__(self, session: Session, warn: Callable[[str], None] = log_warning) -> None:
        self.why = ""
        self._session, self._warn = session, warn
        #: Each lasting cause is logged once.
        self._hints: set[str] = set()
        self._open: set[str] = set()
        #: The node's name for the tasks that it has been told, and those added since.
        self._watch: str | None = None
        self._added: list[str] = []

    def add(self, task: str) -> None:
        self._open.add(task)
        self._added.append(task)

    async def ended(self, wait_s: float) -> list[dict[str, Any]]:
        """Return those that have ended since the last call, waiting at most *wait_s* for one."""
        watch, self._watch = self._watch, None
        nodes, self._added = self._added if watch else list(self._open), []
        try:
            found = await self._session.ask(
                "values_results", nodes=nodes, watch=watch, seconds=wait_s
            )
        except BackPressure:
            await anyio.sleep(min(wait_s, RETRY_S))
            return []
        ended: list[dict[str, Any]] = found["ended"]
        why = found["why"] or {"text": "", "hint": None}
        self._watch, self.why = found["watch"], why["text"]
        if wait_s >= WAIT_S and why["hint"] and why["hint"] not in self._hints:
            self._hints.add(why["hint"])
            self._warn(f"no result yet: {self.why}; {why['hint']}")
        self._open.difference_update(end["id"] for end in ended)
        if not ended and self._session.state.place is None:
            await anyio.sleep(min(wait_s, _POLL_S))
        return ended


async def result_of(session: Session, task: str, timeout_s: Any) -> Any:
    if timeout_s is not None and not (isinstance(timeout_s, int | float) and timeout_s >= 0):
        raise UsageError(f"invalid timeout_s: {timeout_s!r:.40}", hint="pass seconds, or None")
    deadline_s = anyio.current_time() + (math.inf if timeout_s is None else timeout_s)
    awaited = Awaited(session)
    awaited.add(task)
    while True:
        wait_s = max(0.001, min(WAIT_S, deadline_s - anyio.current_time()))
        if await session.state.has_values():
            ended = await awaited.ended(wait_s)
        elif not (ended := await _ended_on_older_node(session, task)):
            await anyio.sleep(min(wait_s, RETRY_S))
        if ended:
            return value_of(ended[0])
        if anyio.current_time() >= deadline_s:
            raise Unavailable(
                f"no result after {timeout_s:g} s: {awaited.why or 'the task has not ended'}",
                hint="the task goes on; call result() again, or raise `timeout_s`",
            )


async def _ended_on_older_node(session: Session, name: str) -> list[dict[str, Any]]:
    task = await session.show(name)
    if "result" not in task:
        raise Precondition(
            f"{task.short} is a {task.kind}, which has no result", hint="name a task"
        )
    stage = task.stage or _END_STAGES.get(task.status or "")
    if stage not in _END_STAGES.values():
        return []
    result = task["result"] or {}
    text = result.get("text")
    if result.get("document"):
        fields = (await session.show(result["document"])).fields
        further = takewhile(fields.__contains__, (f"body_{number}" for number in count(2)))
        text = "".join(fields[name] for name in ("body", *further))
    return [{"id": task.id, "stage": stage, "text": text, "is_json": False}]
