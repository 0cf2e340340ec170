"""
The sessions of this machine's coding agents, in `HOME/agent-sessions/TASK/ROLE-AGENT/`.

`session.json` says how to resume one. `files/` has a confined agent's conversation, or the folder
of a `custom` agent. All of it is a cache: whatever cannot be read counts as missing.
"""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from attrs import asdict, field, fields_dict, frozen
from attrs.validators import deep_iterable, instance_of, optional

from mesh.storage.replacing import replace_file

FOLDER: Final = "agent-sessions"
FILES: Final = "files"
#: How long a session is kept after its task has ended.
KEEP_DAYS: Final = 7
#: The reason with which a person's command locks the worktree of a session.
TAKEN_OVER: Final = "taken-over"
_RECORD: Final = "session.json"
#: Its time is when the task was first seen to have ended.
_ENDED: Final = "ended"
_TEXT: Final = instance_of(str)
_TEXTS: Final = deep_iterable(_TEXT, instance_of(list))


@frozen(kw_only=True)
class SessionRecord:
    """
    One session, and the surroundings in which it can be resumed.

    Attributes:
        id: As the agent names it; None if it has none that can be resumed.
        take_over: The agent's interactive command that resumes it.
        folder: The working directory, in which most agents look for their sessions.
        origin: Where the worker was started.
        head: The branch or commit of *folder*, if that is a worktree which the worker removes.
        wrap: The command of `--wrap`, if that confines it.
        trust: The names of `--trust`, under which its prompts were written.
        attempt: The last attempt at the task that ran in it; None for a review.
        counted: The usage that earlier runs have recorded, as the worker's meter stores it.
        transcripts: The files that an unconfined agent has written for it in its own folder.
        prompt: The last prompt that the session is sure to have.
        model: The model that was last named for it.
        default_model: The one that the agent has chosen when none was named.
        refused: The runs in a row that its provider has refused for no known reason.
    """

    agent: str = field(validator=_TEXT)
    role: str = field(validator=_TEXT)
    folder: str = field(validator=_TEXT)
    origin: str = field(validator=_TEXT)
    is_confined: bool = field(validator=instance_of(bool))
    id: str | None = field(default=None, validator=optional(_TEXT))
    take_over: list[str] = field(factory=list, validator=_TEXTS)
    head: str | None = field(default=None, validator=optional(_TEXT))
    wrap: str | None = field(default=None, validator=optional(_TEXT))
    trust: list[str] = field(factory=list, validator=_TEXTS)
    attempt: int | None = None
    counted: object = None
    transcripts: list[str] = field(factory=list, validator=_TEXTS)
    prompt: str | None = field(default=None, validator=optional(_TEXT))
    model: str | None = field(default=None, validator=optional(_TEXT))
    default_model: str | None = field(default=None, validator=optional(_TEXT))
    refused: int = field(default=0, validator=instance_of(int))

    @classmethod
    def read(cls, place: Path) -> SessionRecord | None:
        with suppress(OSError, ValueError, TypeError, AttributeError, RecursionError):
            stored = json.loads((place / _RECORD).read_bytes())
            return cls(**{name: it for name, it in stored.items() if name in fields_dict(cls)})
        return None

    def write(self, place: Path) -> None:
        """Raises OSError."""
        create(place)
        replace_file(place / _RECORD, json.dumps(asdict(self)))


def place_of(home: Path, task: str, *, role: str, agent: str) -> Path:
    return home / FOLDER / task / f"{role}-{agent}"


def create(place: Path) -> None:
    """Create a session's folder, whose task evidently has not ended. Raises OSError."""
    place.parent.parent.mkdir(mode=0o700, exist_ok=True)
    place.mkdir(parents=True, exist_ok=True)
    (place.parent / _ENDED).unlink(missing_ok=True)


def tasks_with_sessions(home: Path) -> list[str]:
    return _names(home / FOLDER)


def sessions_of(home: Path, task: str) -> Iterator[tuple[Path, SessionRecord]]:
    for name in _names(home / FOLDER / task):
        if (record := SessionRecord.read(place := home / FOLDER / task / name)) is not None:
            yield place, record


def prune(home: Path, has_ended: Mapping[str, bool], now_s: float) -> None:
    """Delete the sessions of the tasks that were seen to have ended `KEEP_DAYS` ago."""
    for task, is_over in has_ended.items():
        marker = home / FOLDER / task / _ENDED
        with suppress(OSError):
            if not is_over:
                marker.unlink(missing_ok=True)
            elif not marker.exists():
                marker.touch()
                os.utime(marker, (now_s, now_s))
            elif marker.stat().st_mtime < now_s - KEEP_DAYS * 86_400:
                delete(home, [task])


def delete(home: Path, tasks: Iterable[str]) -> None:
    """Delete the sessions of *tasks*. Raises OSError."""
    for task in tasks:
        for place, record in sessions_of(home, task):
            _delete_transcripts(record, (place / _RECORD).stat().st_mtime)
        shutil.rmtree(home / FOLDER / task, ignore_errors=True)


def _delete_transcripts(record: SessionRecord, written_s: float) -> None:
    """Delete what the agent has kept, unless a person has continued the session since."""
    paths = [Path(name) for name in record.transcripts if os.path.lexists(name)]
    if all(path.lstat().st_mtime <= written_s for path in paths):
        for path in paths:
            shutil.rmtree(path, ignore_errors=True) if path.is_dir() else path.unlink()


def _names(folder: Path) -> list[str]:
    with suppress(OSError), os.scandir(folder) as entries:
        return sorted(entry.name for entry in entries if entry.is_dir())
    return []
