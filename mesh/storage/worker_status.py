"""
What a worker or a Python loop says about itself: its swarm, jobs, version and running steps.

The worker rewrites its status file when that changes, and at least every `BEAT_S`. Each write has
a new number, so that the node can tell a quiet worker from a frozen one without comparing clocks.
"""

from __future__ import annotations

import json
import math
import os
from collections.abc import Callable
from types import UnionType
from typing import Final, NamedTuple

from crdt.classes import define, field

VERSION_VARIABLE: Final = "MESH_WORKER_VERSION"
BEAT_S: Final = 10.0
#: A worker that lives, but has written nothing for this long, is frozen.
FROZEN_S: Final = 3 * BEAT_S
#: The least time between two writes.
CHANGE_S: Final = 1.0
VERSION_CHARACTERS_MAX: Final = 64
#: The steps that a status lists, which are those that have run longest.
STEPS_MAX: Final = 100
STEP_CHARACTERS_MAX: Final = 80
#: The paused groups that a status lists.
PAUSED_GROUPS_MAX: Final = 10
#: The types of the fields of a `WorkerStatus`, and of a `RunningStep`.
_STATUS_TYPES: Final = (
    str | None,
    str | None,
    str,
    str | None,
    int | None,
    int,
    int,
    list,
    list,
    bool,
)
_STEP_TYPES: Final = (str, str, int)
#: The year 3000.
_TIME_MS_MAX: Final = 32_503_680_000_000


class RunningStep(NamedTuple):
    """The step that a task's run is in, and when it began by the wall clock."""

    task: str
    name: str
    since_ms: int


class WorkerStatus(NamedTuple):
    """
    The content of a status file.

    Attributes:
        under: The id or path of the item below which it takes tasks; None for the whole tree.
        skills: Its skills, separated by commas; None if it takes tasks with any skills.
        session: Its session, if that has a name which other processes may use too.
        jobs: None for `work()`, where the program decides how many tasks run at once.
        held: How many of the `busy` jobs have a stopped handler that has not returned.
        paused_groups: The keys of the first groups of tasks that it has paused.
        takes_other_groups: Whether it is known to go on with all groups but those.
    """

    under: str | None = None
    skills: str | None = None
    session: str = ""
    version: str | None = None
    jobs: int | None = None
    busy: int = 0
    held: int = 0
    steps: tuple[RunningStep, ...] = ()
    paused_groups: tuple[str, ...] = ()
    takes_other_groups: bool = False

    def has_paused(self, groups: set[str], *, is_listed_as_paused: bool) -> bool:
        """
        Whether the worker has paused the tasks that belong to *groups*.

        Being listed as paused does not say so. A worker is listed once it has paused any swarm or
        handler, and is not listed for a tenant.
        """
        if not groups.isdisjoint(self.paused_groups):
            return True
        return is_listed_as_paused and not self.takes_other_groups


def why_restart(pid: int, status: WorkerStatus, *, is_frozen: bool) -> str | None:
    """
    Say why a worker needs a restart; None if it needs none.

    A paused worker needs none, since a restart would not end the outage that has paused it.
    """
    name = f"the worker with process id {pid}"
    if is_frozen:
        return f"{name} is frozen"
    if status.held and status.held == status.jobs:
        return f"all jobs of {name} are held by stopped handlers that have not returned"
    return None


def own_version() -> str | None:
    """Return the version of this program, as its deployment has named it."""
    version = os.environ.get(VERSION_VARIABLE, "").strip()[:VERSION_CHARACTERS_MAX]
    return version.encode(errors="replace").decode() or None


@define(eq=False)
class StatusWriter:
    """Keeps one worker's status file up to date. Times are monotonic seconds."""

    _write_file: Callable[[str], None]
    written: WorkerStatus = field(factory=WorkerStatus)
    _written_s: float = -math.inf
    _beat: int = 0

    @property
    def beat_due_s(self) -> float:
        return self._written_s + BEAT_S

    def is_due(self, now_s: float, *, has_changed: bool) -> bool:
        return now_s >= self._written_s + (CHANGE_S if has_changed else BEAT_S)

    def write(self, status: WorkerStatus, now_s: float) -> None:
        self.written = status
        self._written_s = now_s
        self._beat += 1
        self._write_file(json.dumps({**status._asdict(), "beat": self._beat}))


def parse_status(text: bytes) -> WorkerStatus | None:
    """Return None for an invalid text, as of a file that is being written. Ignore unknown keys."""
    try:
        fields = json.loads(text)
        status = WorkerStatus(*(fields[name] for name in WorkerStatus._fields))
        steps = tuple(RunningStep(*step) for step in status.steps)
    except ValueError, LookupError, TypeError:
        return None
    is_valid = _has_types(status, _STATUS_TYPES) and all(
        _has_types(it, _STEP_TYPES) for it in steps
    )
    is_timely = is_valid and all(0 <= step.since_ms <= _TIME_MS_MAX for step in steps)
    if not is_timely or not all(isinstance(key, str) for key in status.paused_groups):
        return None
    return status._replace(steps=steps, paused_groups=tuple(status.paused_groups))


def _has_types(values: tuple[object, ...], types: tuple[type | UnionType, ...]) -> bool:
    return all(map(isinstance, values, types, strict=False))
