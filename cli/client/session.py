"""
Session discovery: which person or agent runs this command, without any set-up.

In order: a name from `--session` or `MESH_SESSION` (which the caller checks); the session id that a
coding agent puts into the environment; the id that a hook recorded for the calling process; that
process itself. The calling process is the nearest ancestor that is neither a wrapper nor a shell
running one command line. If it is an interactive shell, the session is its user, at any terminal.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final, Literal

from cli.client.session_records import process_outside_sandbox, session_in
from mesh.core import sessions
from mesh.observe.processes import Found, look, reads_terminal, user_of
from mesh.storage.home import default_home

#: Variables by which coding agents tell their commands the session, and what each is called.
_IDS: Final = {
    "CLAUDE_CODE_SESSION_ID": "claude-code",
    "CODEX_SESSION_ID": "codex",
    "CODEX_THREAD_ID": "codex",
    "GEMINI_SESSION_ID": "gemini",
    "CURSOR_SESSION_ID": "cursor",
    "OPENCODE_SESSION_ID": "opencode",
}
#: Variables by which agents say that it is them who type, also into a terminal.
_MARKS: Final = (
    "AI_AGENT",
    "AUGMENT_AGENT",
    "CLAUDECODE",
    "CLINE_ACTIVE",
    "CODEX_CI",
    "CODEX_SANDBOX",
    "COPILOT_CLI",
    "CURSOR_AGENT",
    "GEMINI_CLI",
    "GOOSE_TERMINAL",
    "OPENCODE",
)
#: Programs that run one command and are nobody by themselves.
_WRAPPERS: Final = frozenset(
    [
        "doas",
        "env",
        "exec",
        "git",
        "ionice",
        "nice",
        "nohup",
        "pipx",
        "runuser",
        "script",
        "setsid",
        "stdbuf",
        "su",
        "sudo",
        "time",
        "timeout",
        "uv",
        "uvx",
        "xargs",
    ]
)
_SHELLS: Final = frozenset(
    ["ash", "bash", "csh", "dash", "elvish", "fish", "ksh", "mksh", "nu", "sh", "tcsh", "zsh"]
)
#: Options of shells whose value is the next word.
_VALUED: Final = frozenset({"--init-command", "--init-file", "--rcfile", "-O", "+O"})
#: Begin the name of the process that serves one connection: `sshd: ana@pts/0`.
_REMOTE: Final = ("dropbear", "sshd")
_ANCESTORS_MAX: Final = 64


def find_session(home: Path | None = None, *, is_by_process: bool = False) -> tuple[str, str]:
    """
    Return the caller's session, and the process with which it ends (empty if there is none).

    *is_by_process* ignores session ids, and identifies people by their shells.
    """
    home = home or default_home()
    found = _find_process()
    process = "" if found is None else found.process.text()
    for variable, program in () if is_by_process else _IDS.items():
        if session_id := os.environ.get(variable):
            session = sessions.of_program(program, session_id)
            return session, process_outside_sandbox(home, session) or process
    if found is None:
        return "", ""
    if not is_by_process:
        if user := _user_typing(found):
            return sessions.of_person(user), ""
        if recorded := session_in(home, process):
            return recorded, process
    return sessions.of_process(found.program or "process", found.process), process


def _user_typing(found: Found) -> str | None:
    """Who types into *found*, or from another machine; None if that is no person's shell."""
    if any(map(os.environ.get, _MARKS)):
        return None
    # What comes by `ssh HOST mesh …` has no shell, and its process ends with this very command.
    program = found.command[0].partition(":")[0] if found.command else ""
    is_remote = program.rpartition("/")[2].startswith(_REMOTE)
    if not is_remote and not (_is_typed(found) and reads_terminal(found.process)):
        return None
    user = user_of(found.process)
    return None if user is None else _name(user)


def _name(user: int) -> str:
    """What the machine calls a user; whoever has become root by `sudo` is still himself."""
    import pwd  # noqa: PLC0415 - for people only

    if user == 0 and (known := os.environ.get("SUDO_USER")):
        return known
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:  # As in a container that was given a number.
        return f"user-{user}"


def _find_process() -> Found | None:
    above = list(_ancestors(os.getppid()))
    somebody = next((each for each in above if not _is_nobody(each)), None)
    # Behind `docker exec` nobody is to be seen, and what runs the one line ends with it.
    is_from_outside = not above or above[-1].parent == 0
    return above[0] if somebody is None and not is_from_outside else somebody


def _is_nobody(found: Found) -> bool:
    if found.program in _WRAPPERS:
        return True
    # `bash -lc 'mesh claim …'` runs one line; a shell with a script, or at a terminal, is somebody.
    return found.program in _SHELLS and _reads(found.command[1:]) == "line"


def _is_typed(found: Found) -> bool:
    """Whether it is a shell that takes its commands from its input."""
    return found.program in _SHELLS and _reads(found.command[1:]) == "keys"


def _reads(words: tuple[str, ...]) -> Literal["line", "script", "keys"]:
    """What a shell with these arguments does: one line (`-c`), a script, or what is typed."""
    left = iter(words)
    for word in left:
        if word in {"-", "--"}:
            break
        if word[:1] not in {"-", "+"}:
            return "script"
        if word[:2] != "--" and "c" in word:
            return "line"
        if word in _VALUED or (word[:2] != "--" and word.endswith("o")):
            next(left, None)
    return "keys" if next(left, None) is None else "script"


def _ancestors(pid: int) -> Iterator[Found]:
    for _ in range(_ANCESTORS_MAX):
        found = look(pid) if pid > 0 else None
        # The first process starts all others, and is nobody, unless somebody types into it: a
        # container may have no more than a shell.
        if found is None or (pid == 1 and not _is_typed(found)):
            return
        yield found
        pid = found.parent
