"""Keeping a running worker or lander on the target's project file."""

from __future__ import annotations

import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from attrs import define, evolve, field

from mesh.core.errors import MeshError
from mesh.storage import setup_notices
from mesh.storage.setup_notices import Notice
from mesh.worker.git.clones.process import valid_unicode
from mesh.worker.git.remotes.remote import Remote
from mesh.worker.project.acceptance import LOCK, Accepted, differences
from mesh.worker.project.changes import examine
from mesh.worker.project.clone import CloneSettings
from mesh.worker.project.file import PATH, Values
from mesh.worker.project.setting import Change
from mesh.worker.project.table import SETTINGS
from mesh.worker.protocols import Client
from mesh.worker.shell import mask

#: How often an idle worker fetches the target, and a doubt about a change is raised again.
FETCH_S: Final = 60.0
#: How often it looks for an acceptance, which only reads a file.
POLL_S: Final = 5.0
_LIVE: Final = {n for n, s in SETTINGS.items() if s.change in {Change.FOLLOW, Change.FOLLOW_MORE}}


@define(eq=False)
class Follower:
    """
    Follows the project file on *remote*'s target. Any thread may use it.

    Attributes:
        settings: What this process uses. Only the settings that are followed ever change.
        listeners: Called with `settings` after each change.
    """

    remote: Remote
    settings: CloneSettings
    home: Path
    note: Callable[[str], None]
    listeners: list[Callable[[CloneSettings], None]] = field(factory=list)
    _tip: str | None = None
    #: The tip and the clone's values at the last examination, and until when that holds.
    _examined: tuple[str, Accepted] | None = None
    _due_s: float = 0.0
    _notice: Notice | None = None
    _needs_restart: bool = False

    @property
    def _path(self) -> Path:
        return setup_notices.path_of(self.home, self.remote.repository.common)

    def follow(self, client: Client, tip: str | None = None) -> None:
        """Take what may be followed up to *tip*, or the last one. Raises MeshError and OSError."""
        repository = self.remote.repository
        tip = self._tip = tip or self._tip
        is_recent = client.clock.now() < self._due_s
        if tip is None or (is_recent and self._examined == (tip, Accepted.read(repository.common))):
            return
        with repository.lock(LOCK):
            if (before := Accepted.read(repository.common)) is None:
                return
            after = before
            notice = None
            # Once another target is accepted, this one's file no longer counts.
            if before.values.get("target", self.remote.branch) == self.remote.branch:
                after, notice = examine(repository, client.call_once, before, tip)
            if before.notice not in {None, str(self._path)}:
                Path(str(before.notice)).unlink(missing_ok=True)
            if (after := evolve(after, notice=str(self._path))) != before:
                after.write(repository.common)
            restart = self._adopt(after.values)
            self._needs_restart = notice is None and restart is not None
            self._tell(notice or restart, client)
            self._examined, self._due_s = (tip, after), client.clock.now() + FETCH_S

    def catch_up(self, client: Client, *, fetches: bool = False) -> None:
        """Like `follow`, up to the last fetched tip. While that fails, the settings stay."""
        with suppress(MeshError, OSError):
            if fetches:
                self.remote.fetch(client)
        with suppress(MeshError, OSError):
            self.follow(client, self.remote.known_tip())

    def keep_following(self, client: Client, stopping: threading.Event) -> None:
        fetch_at_s = client.clock.now() + FETCH_S
        while not stopping.wait(POLL_S):
            if client.clock.now() >= fetch_at_s:
                self.catch_up(client, fetches=True)
                fetch_at_s = client.clock.now() + FETCH_S
            with suppress(MeshError, OSError):
                self.follow(client)

    def close(self) -> None:
        if self._needs_restart:
            with suppress(OSError):
                self._path.unlink()

    def _adopt(self, values: Values) -> Notice | None:
        """Use the settings that can change in a running process; return a notice of the others."""
        old = self.settings.project or {}
        new = {name: value for name, value in old.items() if name not in _LIVE}
        new |= {name: value for name, value in values.items() if name in _LIVE}
        if changes := differences(old, new):
            self.settings = evolve(self.settings, project=new)
            self.note(mask(f"following {PATH}: {'; '.join(map(str, changes))}"))
            for listener in self.listeners:
                listener(self.settings)
        if rest := ", ".join(change.name for change in differences(new, values)):
            return Notice(
                f"a worker or lander has run since before these were accepted: {rest}",
                f"restart it in {self.remote.repository.top}",
            )
        return None

    def _tell(self, notice: Notice | None, client: Client) -> None:
        notice = notice and Notice(*(mask(valid_unicode(text)) for text in notice))
        if notice is not None and notice != self._notice:
            self.note(f"{notice.message} — {notice.hint}")
        self._notice = notice
        with suppress(OSError):
            setup_notices.write(self._path, notice, int(client.clock.wall() * 1000))
