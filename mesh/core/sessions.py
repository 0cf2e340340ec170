"""
Session names, either chosen by the user or detected by a command.

Two agents on one machine claim tasks separately without any setup. An unnamed agent is named after
its process, or after the session id that its program sets in the environment. A person at a
terminal is named after the OS user. Detected names start with `@`: `@PROGRAM:PID:START`,
`@PROGRAM=ID` and `@USER`. Their number is unbounded, so they get no grants of their own.
"""

from __future__ import annotations

from typing import Final, NamedTuple

DETECTED_PREFIX: Final = "@"
#: The variables from which `mesh mcp` takes its session and home. Codex passes only named ones.
MCP_VARIABLES: Final = ("MESH_SESSION", "MESH_HOME")
#: So that a job's session, which holds the name, stays within 64 bytes.
WORKER_NAME_BYTES_MAX: Final = 22
_ID_CHARACTERS_SHOWN: Final = 8
_UUID_CHARACTERS: Final = 36


class Process(NamedTuple):
    """An OS process. Its start time distinguishes it from a later one with the same pid."""

    pid: int
    began: str

    def text(self) -> str:
        return f"{self.pid}:{self.began}"


def read_process(text: str) -> Process | None:
    """Parse an OS process identifier of the form `PID:START`. Return None for anything else."""
    pid, _, began = text.partition(":")
    return Process(int(pid), began) if pid.isdecimal() and began else None


def is_detected(session: str) -> bool:
    """Whether an agent's name was detected automatically rather than chosen by the user."""
    return session.startswith(DETECTED_PREFIX)


def of_process(program: str, process: Process) -> str:
    """Return the automatic name, `@PROGRAM:PID:START`, of an agent identified by its OS process."""
    return f"{DETECTED_PREFIX}{_sanitize(program)}:{process.text()}"


def process_in(session: str) -> Process | None:
    """Return the process that `of_process` has put into a name; None for any other name."""
    is_of_process = is_detected(session) and "=" not in session
    return read_process(session.partition(":")[2]) if is_of_process else None


def of_program(program: str, session_id: str) -> str:
    """Return the agent name for a program that has its own session id, such as Claude Code."""
    return f"{DETECTED_PREFIX}{_sanitize(program)}={session_id[:64]}"


def of_person(user: str) -> str:
    """Return the automatic name, `@USER`, under which a person at any terminal claims tasks."""
    return f"{DETECTED_PREFIX}{_sanitize(user)}"


def is_person(session: str) -> bool:
    """Whether an agent's automatic name was derived from an OS user rather than from a program."""
    return is_detected(session) and not {":", "="} & set(session)


def has_program_id(session: str) -> bool:
    """Whether the name is a coding agent's own session id, which may outlive a process."""
    return is_detected(session) and "=" in session


def is_job(session: str) -> bool:
    """Whether the name is that of a job of `mesh work`, which its command inherits."""
    return session.startswith(f"{DETECTED_PREFIX}worker-")


def worker_name(session: str) -> str:
    """Return the name given to the worker whose job this session is; empty if there is none."""
    program = session.partition(":")[0]
    return program.partition(".")[2] if is_job(program) else ""


def program_of(session: str) -> str:
    """Return a detected name's program, without any id: `claude`, `worker` or `NAME worker`."""
    program = session.removeprefix(DETECTED_PREFIX).partition("=")[0].partition(":")[0]
    if program.startswith("worker-"):
        return f"{worker_name(session)} worker".lstrip()
    # A program numbers its sessions.
    name, _, number = program.rpartition("-")
    return name if name and number.isdecimal() else program


def as_worker_name(name: str) -> str:
    """Shorten and clean a chosen name, so that it can be part of a job's session."""
    return name and _sanitize(name).encode()[:WORKER_NAME_BYTES_MAX].decode(errors="ignore")


def label(session: str) -> str:
    """
    Shorten an agent's name for display: `claude 4711`, `claude-code 1f0c9a2e` or `ana`.

    A name that the user chose is returned unchanged.
    """
    if not is_detected(session):
        return session
    program, sign, session_id = session.removeprefix(DETECTED_PREFIX).partition("=")
    if sign:
        # A version 7 UUID starts with a timestamp, which agents that start together share.
        is_timed = len(session_id) == _UUID_CHARACTERS and session_id[13:15] == "-7"
        start = len(session_id) - _ID_CHARACTERS_SHOWN if is_timed else 0
        return f"{program} {session_id[start : start + _ID_CHARACTERS_SHOWN]}"
    text = " ".join(session.removeprefix(DETECTED_PREFIX).split(":")[:2])
    name = worker_name(session)
    return f"{name} {text.replace(f'.{name}', '', 1)}" if name else text


def _sanitize(program: str) -> str:
    return "".join(c if c.isalnum() or c in "-_." else "-" for c in program)[:32] or "process"
