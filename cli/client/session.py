"""
Who is asking: a person or an agent's session, found without any set-up.

A name that was given (`--session`, `MESH_SESSION`) comes first, then the session id that a coding
agent puts into its environment, then the nearest process above this command that is neither a shell
running one command line for it nor a wrapper of one command. Where that is a shell into which
somebody types, it is the person, by the machine's name for its user: the same at every terminal.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Final, Literal

from mesh.core import sessions
from mesh.observe.processes import Found, look, reads_terminal, user_of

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


def find_session(*, is_by_process: bool = False) -> tuple[str, str]:
    """
    The session of whoever runs this command, and the process with which it ends, if with any.

    *is_by_process* leaves out what the environment says, and takes people for their shells.
    """
    found = _find_process()
    ends_with = "" if found is None else found.process.text()
    for variable, program in () if is_by_process else _IDS.items():
        if session_id := os.environ.get(variable):
            return sessions.of_program(program, session_id), ends_with
    if found is None:
        return "", ""
    if not is_by_process and (user := _user_typing(found)):
        return sessions.of_person(user), ""
    return sessions.of_process(found.program or "process", found.process), ends_with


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
