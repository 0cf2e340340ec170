"""
Process inspection: identity, parent, liveness and resource use.

The source is /proc on Linux, and psutil on macOS.
"""

from __future__ import annotations

import math
import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import Any, Final, NamedTuple

from mesh.core.sessions import Process

_PROC: Final = Path("/proc")
_ZOMBIE: Final = "Z"
#: What psutil raises besides its own errors, if macOS withholds arguments (giampaolo/psutil 2854).
_WITHHELD: Final = (OSError, SystemError, RuntimeError)


class ProcessInfo(NamedTuple):
    """
    The identity, parent, command line and zombie state of one OS process.

    It is a named tuple to keep imports cheap: agents' commands load this module at start-up.
    """

    process: Process
    parent: int
    command: tuple[str, ...]
    is_over: bool = False

    @property
    def program(self) -> str:
        """The program's name, without the leading dash of a login shell."""
        return Path(self.command[0]).name.lstrip("-") if self.command else ""


class TableEntry(NamedTuple):
    """One row of the OS process table: a live process's PID, parent PID and Unix session id."""

    pid: int
    parent: int
    session: int
    #: When it started, in the system's own unit; infinite if that is unknown.
    began: float = math.inf


class Usage(NamedTuple):
    """The total memory, CPU time and number of the OS processes in one Unix session."""

    memory_bytes: int
    cpu_s: float
    number: int


def inspect_process(pid: int) -> ProcessInfo | None:
    """Return information about the OS process with this PID, or None if there is none."""
    if not _has_proc():
        return _inspect_by_psutil(pid)
    fields = _stat(pid)
    arguments = _read(pid, "cmdline")
    if not fields or arguments is None:
        return None
    command = arguments.decode(errors="replace")
    argv = tuple(command.rstrip("\0").split("\0")) if command else ()
    return ProcessInfo(Process(pid, fields[19]), int(fields[1]), argv, fields[0] == _ZOMBIE)


def ancestor_pids(pid: int) -> Iterator[int]:
    """Yield the PID of a process's parent, that of its parent, and so on."""
    while (info := inspect_process(pid)) is not None and 0 < info.parent != pid:
        pid = info.parent
        yield pid


def identity(pid: int) -> Process:
    """
    Return a process's PID and start time, which identify it even if the PID is reused.

    Call it only for this process, or for a child that has not been waited for.
    """
    info = inspect_process(pid)
    return Process(pid, "?") if info is None else info.process


@cache
def _own_identity(pid: int) -> Process:
    """Cached by the PID, which a fork changes."""
    return identity(pid)


def is_running(process: Process) -> bool:
    """
    Whether *process* is still running, as opposed to a zombie or a later one with its id.

    A worker in another container is known by its lock; see `mesh.observe.process_locks`.
    """
    # A program's node asks about that program several times for each task.
    if process.pid == os.getpid() and process == _own_identity(process.pid):
        return True
    info = inspect_process(process.pid)
    if info is not None and info.process == process and not info.is_over:
        return True
    from mesh.observe.process_locks import is_locked  # noqa: PLC0415 - few commands get here

    return is_locked(process)


def user_of(process: Process) -> int | None:
    """Return the user id that owns an OS process, or None if the process has ended."""
    if not _has_proc():
        users = _ask_psutil(process.pid, "uids")
        return None if users is None else int(users.effective)
    try:
        return (_PROC / str(process.pid)).stat().st_uid
    except OSError:
        return None


def folder_of(process: Process) -> str | None:
    """Return a process's working directory; None if it cannot be read."""
    if not _has_proc():
        folder = _ask_psutil(process.pid, "cwd")
        return os.path.realpath(folder) if folder else None
    with suppress(OSError):
        return os.path.realpath(f"/proc/{process.pid}/cwd")
    return None


def reads_terminal(process: Process) -> bool:
    """Whether a process's standard input is its controlling terminal."""
    if not _has_proc():
        return _ask_psutil(process.pid, "terminal") is not None
    fields = _stat(process.pid)
    terminal = int(fields[4]) if fields else 0
    try:
        return terminal != 0 and (_PROC / f"{process.pid}/fd/0").stat().st_rdev == terminal
    except OSError:
        # Another user's descriptors are hidden, as behind `sudo -u`.
        return terminal != 0


def usage(leader: int) -> Usage | None:
    """
    Sum the memory and CPU use of the Unix session led by PID *leader*; None if unknown.

    Cost: O(all processes).
    """
    if not _has_proc():
        return _usage_by_psutil(leader)
    memory = 0
    ticks = 0
    count = 0
    for pid in _pids():
        fields = _stat(pid)
        if fields and leader in {int(fields[3]), pid}:
            # This includes children that have exited and been waited for.
            ticks += sum(map(int, fields[11:15]))
            memory += int(fields[21])
            count += 1
    return Usage(memory * os.sysconf("SC_PAGE_SIZE"), ticks / os.sysconf("SC_CLK_TCK"), count)


def own_memory() -> int | None:
    """Return the resident memory of this process in bytes, or None if unknown."""
    if not _has_proc():
        return int(_psutil().Process().memory_info().rss)
    try:
        pages = int((_PROC / "self" / "statm").read_text().split()[1])
    except OSError:
        return None
    return pages * os.sysconf("SC_PAGE_SIZE")


def process_table() -> Iterator[TableEntry]:
    """Yield every process of the machine, except zombies."""
    if _has_proc():
        for pid in _pids():
            if (fields := _stat(pid)) and fields[0] != _ZOMBIE:
                yield TableEntry(pid, int(fields[1]), int(fields[3]), int(fields[19]))
        return
    for pid, parent, state in _rows_by_psutil():
        if not state.upper().startswith(_ZOMBIE):
            with suppress(OSError):
                yield TableEntry(pid, parent, os.getsid(pid))


def shows_variables() -> bool:
    """Whether `has_variable` sees all of this user's processes. macOS hides its own programs'."""
    return _has_proc()


def own_start() -> float:
    """Return the `TableEntry.began` of this process; 0 if that is unknown."""
    fields = _stat(os.getpid()) if _has_proc() else ()
    return int(fields[19]) if fields else 0


def has_variable(pid: int, variable: str) -> bool:
    """Whether a process started with the environment variable `NAME=VALUE`; False if unknown."""
    if not _has_proc():
        name, _, value = variable.partition("=")
        return bool((_ask_psutil(pid, "environ") or {}).get(name) == value)
    return b"\0%s\0" % os.fsencode(variable) in b"\0" + (_read(pid, "environ") or b"")


# -- /proc --------------------------------------------------------------------------------------


def _has_proc() -> bool:
    return sys.platform == "linux"


def _pids() -> list[int]:
    return [int(name) for name in os.listdir(_PROC) if name.isdecimal()]  # noqa: PTH208 - faster


def _read(pid: int, name: str) -> bytes | None:
    try:
        with open(f"{_PROC}/{pid}/{name}", "rb", buffering=0) as file:  # noqa: PTH123 - faster
            return file.read()
    except OSError:
        return None


def _stat(pid: int) -> list[str]:
    """The fields of /proc/PID/stat after the program's name, which may contain any character."""
    return (_read(pid, "stat") or b"").rpartition(b")")[2].decode().split()


# -- psutil -------------------------------------------------------------------------------------


def _psutil() -> Any:
    from importlib import import_module  # noqa: PLC0415 - psutil is installed only on macOS

    return import_module("psutil")


def _ask_psutil(pid: int, question: str) -> Any:
    """Call the method *question* of a process; None if it has ended, or the answer is withheld."""
    psutil = _psutil()
    with suppress(psutil.Error, *_WITHHELD):
        return getattr(psutil.Process(pid), question)()
    return None


def _inspect_by_psutil(pid: int) -> ProcessInfo | None:
    import time  # noqa: PLC0415 - rarely needed

    psutil = _psutil()
    try:
        process = psutil.Process(pid)
        facts = process.as_dict(("ppid", "status"))
        # The public `create_time` adds each clock correction since the caller imported psutil, so
        # two callers would disagree about one process.
        created_s = process._proc.create_time(monotonic=True)  # noqa: SLF001
    except psutil.Error:
        return None
    # Stored claims name their process by this text, so it must not change.
    started = "-".join(time.asctime(time.gmtime(created_s)).split()).replace(":", ".")
    command = tuple(_ask_psutil(pid, "cmdline") or ())
    is_zombie = facts["status"] == psutil.STATUS_ZOMBIE
    return ProcessInfo(Process(pid, started), facts["ppid"] or 0, command, is_zombie)


def _rows_by_psutil() -> Iterator[tuple[int, int, str]]:
    for process in _psutil().process_iter(("ppid", "status")):
        yield process.pid, process.info["ppid"] or 0, process.info["status"] or ""


def _usage_by_psutil(leader: int) -> Usage:
    psutil = _psutil()
    memory = 0
    cpu_s = 0.0
    count = 0
    for entry in process_table():
        if leader in {entry.session, entry.pid}:
            with suppress(psutil.Error):
                process = psutil.Process(entry.pid)
                memory += process.memory_info().rss
                cpu_s += sum(process.cpu_times()[:4])
                count += 1
    return Usage(memory, cpu_s, count)
