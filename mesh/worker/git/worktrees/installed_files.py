"""
A store of the files that `setup` has installed, from which agents get copies of their own.

No command can write the store. To save copying, the files of a removed worktree go to the next one.
Of those, a file stays only if its inode has not changed since this module wrote it, which no
command can feign; everything else is deleted.

A hard link or a common folder would let one agent change another's dependencies.
"""

from __future__ import annotations

import hashlib
import json
import mmap
import os
import re
import shutil
import stat
from collections.abc import Iterable, Iterator, Mapping
from contextlib import nullcontext, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from attrs import frozen

from mesh.worker.watchdog import delete_folder

#: In the clone's `state`, and the name of the lock that guards it.
STORE: Final = "environments"
#: Under sandbox-runtime, these folders differ between a task and a check.
_PRIVATE: Final = (b"/mesh/cache/", b"/mesh-sandbox-")


class Entry(NamedTuple):
    """
    A file, link or folder.

    Attributes:
        content: The digest of a file, or the text of a link.
        names: The worktree whose path it contains, as the scripts of a virtual environment do.
        is_movable: Whether replacing that path makes it work in another worktree.
    """

    mode: int
    content: str = ""
    modified_ns: int = 0
    names: str = ""
    is_movable: bool = True


@frozen
class InstalledFiles:
    """The untracked files of the worktree *folder*. Methods raise OSError."""

    store: Path
    folder: Path

    @property
    def _lent(self) -> Path:
        return self.store / f"lent-{digest(self.folder)}"

    def save(self, tops: list[str]) -> dict[str, Entry]:
        """Store the paths *tops* with all below them; return the entries, folders first."""
        (self.store / "files").mkdir(parents=True, exist_ok=True)
        stored = set(os.listdir(self.store / "files"))  # noqa: PTH208 - there are many
        return {name: self._save(name, status, stored) for name, status in self._walk(tops)}

    def restore(self, tops: list[str], entries: Mapping[str, Entry]) -> None:
        """Make *tops* hold exactly *entries*, with the help of a removed worktree's files."""
        known = self._take_used(tops)
        present = set()
        for name, status in self._walk(tops):
            path = f"{self.folder}/{name}"
            wanted = entries.get(name, Entry(0))
            inode, entry = known.get(name, (None, None))
            if stat.S_ISDIR(status.st_mode):
                if status.st_mode == wanted.mode:
                    present.add(name)
                else:
                    delete_folder(Path(path))
            elif inode == _inode(status) and tuple(entry[:2]) == wanted[:2] and not wanted.names:
                present.add(name)
                if stat.S_ISREG(wanted.mode) and status.st_mtime_ns != wanted.modified_ns:
                    os.utime(path, ns=(wanted.modified_ns,) * 2)
            else:
                Path(path).unlink()
        for name, entry in entries.items():
            if name not in present:
                self._write(self.folder / name, entry)
        self._record(tops, entries)

    def reclaim(self, removed: Path) -> None:
        """Take the files out of *removed*, which the worktree was until now. Raises nothing."""
        with suppress(OSError):
            if record := read(self._lent / "record"):
                for top in record["tops"]:
                    if os.path.realpath(removed / top) == str(removed / top):
                        (removed / top).rename(self._lent / digest(top))
                self._lent.rename(self.store / f"used-{digest(self.folder)}")
        delete_folder(self._lent)

    def _take_used(self, tops: list[str]) -> Mapping[str, Any]:
        delete_folder(self._lent)
        for used in self.store.glob("used-*"):
            used.rename(self._lent)
            for top in tops:
                with suppress(OSError):
                    (self._lent / digest(top)).rename(self.folder / top)
            return dict(read(self._lent / "record").get("files", {}))
        return {}

    def _record(self, tops: list[str], entries: Mapping[str, Entry]) -> None:
        files = {n: (_inode(os.lstat(f"{self.folder}/{n}")), e) for n, e in entries.items()}
        delete_folder(self._lent)
        self._lent.mkdir()
        (self._lent / "record").write_text(json.dumps({"tops": tops, "files": files}))

    def _walk(self, names: Iterable[str]) -> Iterator[tuple[str, os.stat_result]]:
        """Yield each path before those below it. The caller may delete it."""
        todo = list(names)
        while todo:
            path = f"{self.folder}/{(name := todo.pop())}"
            with suppress(FileNotFoundError):
                yield name, (status := os.lstat(path))
                if stat.S_ISDIR(status.st_mode):
                    todo += (f"{name}/{child}" for child in os.listdir(path))  # noqa: PTH208

    def _save(self, name: str, status: os.stat_result, stored: set[str]) -> Entry:
        path = self.folder / name
        mode = status.st_mode
        if stat.S_ISDIR(mode):
            return Entry(mode | stat.S_IRWXU)
        if stat.S_ISLNK(mode):
            text = str(path.readlink())
            return Entry(mode, text, 0, *self._paths_in(os.fsencode(text)))
        if not stat.S_ISREG(mode):
            raise OSError(f"{name} is no regular file")
        with (
            path.open("rb") as file,
            mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)
            if status.st_size
            else nullcontext(b"") as data,
        ):
            if (content := hashlib.sha256(data).hexdigest()) not in stored:
                (draft := self.store / "files" / "draft").write_bytes(data)
                draft.rename(draft.with_name(content))
                stored.add(content)
            # Python corrects the path in its bytecode when it loads that.
            paths = ("", True) if name.endswith(".pyc") else self._paths_in(data)
        return Entry(mode, content, status.st_mtime_ns, *paths)

    def _paths_in(self, data: bytes | mmap.mmap) -> tuple[str, bool]:
        is_private = any(data.find(part) >= 0 for part in _PRIVATE)
        if data.find(os.fsencode(self.folder)) < 0:
            return "", not is_private
        return str(self.folder), not is_private and data.find(b"\0") < 0

    def _write(self, path: Path, entry: Entry) -> None:
        old, new = entry.names or str(self.folder), str(self.folder)
        if stat.S_ISLNK(entry.mode):
            path.symlink_to(entry.content.replace(old, new))
            return
        stored = self.store / "files" / entry.content
        if stat.S_ISDIR(entry.mode):
            path.mkdir()
        elif old == new:
            shutil.copyfile(stored, path)
            os.utime(path, ns=(entry.modified_ns,) * 2)
        else:
            # Its new time outdates any bytecode with the old path.
            path.write_bytes(stored.read_bytes().replace(os.fsencode(old), os.fsencode(new)))
        path.chmod(stat.S_IMODE(entry.mode))


def is_plain(folder: Path) -> bool:
    """Whether every kind of file spells this path alike."""
    return bool(re.fullmatch(r"[\w./-]+", str(folder), re.ASCII))


def read(path: Path) -> dict[str, Any]:
    """Return a document of the store; empty if it is missing, or a crash has cut it off."""
    with suppress(OSError, ValueError):
        return dict(json.loads(path.read_bytes()))
    return {}


def digest(*values: object) -> str:
    return hashlib.sha256(ascii(values).encode()).hexdigest()[:16]


def _inode(status: os.stat_result) -> str:
    return f"{status.st_ino} {status.st_ctime_ns} {status.st_size} {status.st_nlink}"
