"""
Simulation of power loss: what may remain of a home, computed from a trace of a process.

`trace.c` records each write, truncation, sync and directory change in a folder, interleaved with
the process's output. `Disk` replays that up to a point. Synced data survives. Each unsynced sector
may or may not survive, independently of all others, and so may each name that was created, changed
or removed since its folder was synced.

The order of writes is not preserved, because disks and file systems reorder them. Sectors are
atomic: SQLite also relies on that ("powersafe overwrite"), and its log shares sectors between
commits.

Source: Pillai et al., All File Systems Are Not Created Equal (OSDI 2014): what may be reordered.
"""

from __future__ import annotations

import os
import random
import shutil
import struct
import subprocess
import sys
from collections.abc import Iterator
from functools import cache
from itertools import pairwise
from pathlib import Path
from tempfile import mkdtemp
from typing import Final

import pytest
from attrs import define, field, frozen

SOURCE: Final = Path(__file__).with_name("trace.c")
SECTOR: Final = 512
#: Files that need not be durable: shared memory, sockets and the lock file.
_IGNORED: Final = ("-shm", ".sock", "node.lock")
_HEAD: Final = struct.Struct("=5Q")


@cache
def tracer() -> Path:
    """Return the tracing library to preload. Skips the test if it cannot be built."""
    compiler = shutil.which("cc")
    if sys.platform != "linux" or compiler is None:
        pytest.skip("needs Linux and a C compiler")
    library = Path(mkdtemp(prefix="mesh-trace-")) / "trace.so"
    command = [compiler, "-Wall", "-Werror", "-O2", "-shared", "-fPIC", "-o", library, SOURCE]
    subprocess.run([*command, "-lpthread", "-ldl"], check=True)
    return library


def traced(folder: Path, out: Path, *, full: tuple[int, int] = (0, 0)) -> dict[str, str]:
    """
    Return the environment in which a process writes its trace of *folder* to *out*.

    Args:
        folder: The folder whose files are traced.
        out: A new file.
        full: The first write at which the disk is full, and for how many; (0, 0) for never.
    """
    return {
        "LD_PRELOAD": str(tracer()),
        "MESH_TRACE_ROOT": str(folder),
        "MESH_TRACE_OUT": str(out),
        "MESH_TRACE_FULL": "{}:{}".format(*full),
    }


@frozen
class Step:
    """One record of a trace."""

    kind: str
    inode: int
    at: int
    name: str
    data: bytes


def read_trace(path: Path) -> list[Step]:
    """Return all complete records; a killed process may leave a truncated last one."""
    raw = path.read_bytes()
    steps: list[Step] = []
    at = 0
    while at + _HEAD.size <= len(raw):
        kind, inode, offset, name_bytes, data_bytes = _HEAD.unpack_from(raw, at)
        at += _HEAD.size
        end = at + name_bytes + data_bytes
        if end > len(raw):
            break
        name = os.fsdecode(raw[at : at + name_bytes])
        steps.append(Step(chr(kind), inode, offset, name, raw[at + name_bytes : end]))
        at = end
    return steps


@define
class File:
    """A file's synced bytes, and the changes since its last sync."""

    synced: bytearray = field(factory=bytearray)
    #: (offset, bytes), or (size, None) for a truncation.
    unsynced: list[tuple[int, bytes | None]] = field(factory=list)

    def sync(self) -> None:
        for at, data in self.unsynced:
            _apply(self.synced, at, data)
        self.unsynced.clear()

    def after_power_loss(self, chance: float, source: random.Random) -> bytes:
        """Return the bytes after a power loss; an unsynced sector survives with *chance*."""
        content = bytearray(self.synced)
        for at, data in self.unsynced:
            if data is None:
                if source.random() < chance:
                    _apply(content, at, None)
                continue
            for start, piece in _sectors(at, data):
                if source.random() < chance:
                    _apply(content, start, piece)
        return bytes(content)


def _sectors(at: int, data: bytes) -> Iterator[tuple[int, bytes]]:
    first = SECTOR - at % SECTOR
    cuts = [0, *range(first, len(data), SECTOR), len(data)]
    for start, end in pairwise(cuts):
        yield at + start, data[start:end]


def _apply(content: bytearray, at: int, data: bytes | None) -> None:
    if data is None:
        del content[at:]
        content.extend(bytes(at - len(content)))
    else:
        content.extend(bytes(max(0, at - len(content))))
        content[at : at + len(data)] = data


#: Besides a file, a name can refer to a folder or to nothing.
_FOLDER: Final = object()
_GONE: Final = object()


@define
class Disk:
    """A folder as the process saw it, and the part of it that is durable."""

    root: Path
    files: dict[int, File] = field(factory=dict)
    #: What each name refers to: as the process sees it, and on the disk.
    seen: dict[str, object] = field(factory=dict)
    durable: dict[str, object] = field(factory=dict)
    #: Unsynced directory changes, each a set of names that change atomically.
    unsynced: list[dict[str, object]] = field(factory=list)
    #: The process's output so far.
    output: bytearray = field(factory=bytearray)

    @classmethod
    def of(cls, root: Path) -> Disk:
        """Capture the folder as it is now, with everything durable."""
        disk = cls(root)
        for path in sorted([root, *root.rglob("*")]):
            if path.is_dir():
                disk.seen[str(path)] = _FOLDER
            elif path.is_file():
                inode = path.stat().st_ino
                disk.files[inode] = disk.files.get(inode) or File(bytearray(path.read_bytes()))
                disk.seen[str(path)] = disk.files[inode]
        disk.durable = dict(disk.seen)
        return disk

    def take(self, step: Step) -> None:
        """Apply the next record of the trace."""
        match step.kind:
            case "M":
                self.output += step.data
            case "W":
                self.files[step.inode].unsynced.append((step.at, step.data))
            case "T":
                self.files[step.inode].unsynced.append((step.at, None))
            case "F" if self.seen.get(step.name) is not _FOLDER:
                self.files[step.inode].sync()
            case "F":
                self._sync_folder(step.name)
            case _:
                self._name(self._renamed(step))

    def _renamed(self, step: Step) -> dict[str, object]:
        target = os.fsdecode(step.data)
        match step.kind:
            case "C":
                self.files[step.inode] = File()
                return {step.name: self.files[step.inode]}
            case "R":
                return {target: self.seen.get(step.name, _GONE), step.name: _GONE}
            case "L":
                return {target: self.seen[step.name]}
            case "U":
                return {step.name: _GONE}
            case "D":
                return {step.name: _FOLDER}
            case _:
                raise AssertionError(f"no such record: {step.kind}")

    def _name(self, change: dict[str, object]) -> None:
        self.unsynced.append(change)
        _rename(self.seen, change)

    def _sync_folder(self, name: str) -> None:
        def is_here(change: dict[str, object]) -> bool:
            return any(str(Path(changed).parent) == name for changed in change)

        for change in filter(is_here, self.unsynced):
            _rename(self.durable, change)
        self.unsynced = [change for change in self.unsynced if not is_here(change)]

    def lose_power(self, to: Path, chance: float, source: random.Random) -> None:
        """Write what survives into the new folder *to*; unsynced data does with *chance*."""
        names = dict(self.durable)
        for change in self.unsynced:
            if source.random() < chance:
                _rename(names, change)
        to.mkdir(mode=0o700)
        for name, target in sorted(names.items()):
            destination = to / Path(name).relative_to(self.root)
            if name.endswith(_IGNORED):
                continue
            if target is _FOLDER:
                destination.mkdir(mode=0o700, exist_ok=True)
            elif isinstance(target, File) and destination.parent.exists():
                handle = os.open(destination, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
                with os.fdopen(handle, "wb") as out:
                    out.write(target.after_power_loss(chance, source))


def _rename(names: dict[str, object], change: dict[str, object]) -> None:
    for name, target in change.items():
        if target is _GONE:
            names.pop(name, None)
        else:
            names[name] = target
