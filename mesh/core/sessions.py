"""
Names of sessions: those that people give, and those that a command finds for itself.

Two agents on one machine are two claimants without any set-up. One that has no name is called after
its process, or after the session that its program speaks of in the environment; a person who types
after the user of the machine. Such names begin with `@`: `@PROGRAM:PID:START`, `@PROGRAM=ID` and
`@USER`. There may be any number of them, so they get no grants of their own.
"""

from __future__ import annotations

from typing import Final, NamedTuple

FOUND: Final = "@"
_ID_CHARACTERS_SHOWN: Final = 8
_UUID_CHARACTERS: Final = 36


class Process(NamedTuple):
    """A process, told from a later one of the same number by when it began."""

    pid: int
    began: str

    def text(self) -> str:
        return f"{self.pid}:{self.began}"


def read_process(text: str) -> Process | None:
    """What `Process.text` has written; None of anything else."""
    pid, _, began = text.partition(":")
    return Process(int(pid), began) if pid.isdecimal() and began else None


def is_found(session: str) -> bool:
    """Whether a command has found the name, and nobody has given it."""
    return session.startswith(FOUND)


def of_process(program: str, process: Process) -> str:
    """The name of a session that is one process."""
    return f"{FOUND}{_plain(program)}:{process.text()}"


def of_program(program: str, session_id: str) -> str:
    """The name of a session that a program knows by an id."""
    return f"{FOUND}{_plain(program)}={session_id[:64]}"


def of_person(user: str) -> str:
    """The name of whoever types as *user* of this machine: one, whatever terminals he has."""
    return f"{FOUND}{_plain(user)}"


def is_person(session: str) -> bool:
    """Whether a command has found a person, who lasts longer than any process."""
    return is_found(session) and not {":", "="} & set(session)


def has_program_id(session: str) -> bool:
    """Whether the name is a coding agent's own session id, which may outlive a process."""
    return is_found(session) and "=" in session


def label(session: str) -> str:
    """What people are shown: `claude 4711`, `claude-code 1f0c9a2e`, `ana`, or a name as given."""
    if not is_found(session):
        return session
    program, sign, session_id = session.removeprefix(FOUND).partition("=")
    if sign:
        # A version 7 UUID begins with the time, which agents that start together share.
        is_timed = len(session_id) == _UUID_CHARACTERS and session_id[13:15] == "-7"
        start = len(session_id) - _ID_CHARACTERS_SHOWN if is_timed else 0
        return f"{program} {session_id[start : start + _ID_CHARACTERS_SHOWN]}"
    return " ".join(session.removeprefix(FOUND).split(":")[:2])


def _plain(program: str) -> str:
    return "".join(c if c.isalnum() or c in "-_." else "-" for c in program)[:32] or "process"
