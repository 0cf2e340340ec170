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
from mesh.observe.processes import ProcessInfo, inspect_process, reads_terminal, user_of
from mesh.storage.home import default_home

#: The variables in which coding agents pass their session id, and each agent's name.
_IDS: Final = {
    "CLAUDE_CODE_SESSION_ID": "claude-code",
    "CODEX_SESSION_ID": "codex",
    "CODEX_THREAD_ID": "codex",
    "GEMINI_SESSION_ID": "gemini",
    "CURSOR_SESSION_ID": "cursor",
    "OPENCODE_SESSION_ID": "opencode",
}
#: Variables that show that an agent is typing, even at a terminal.
_AGENT_MARKERS: Final = (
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
#: Programs that only run another command, and so are never the caller.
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
#: Shell options that take the next word as their value.
_OPTIONS_WITH_VALUE: Final = frozenset({"--init-command", "--init-file", "--rcfile", "-O", "+O"})
#: Name prefixes of the process that serves one SSH connection: `sshd: ana@pts/0`.
_REMOTE: Final = ("dropbear", "sshd")
_ANCESTORS_MAX: Final = 64


def find_session(home: Path | None = None, *, is_by_process: bool = False) -> tuple[str, str]:
    """
    Identify the person or agent that runs this command.

    Returns the session name under which the caller acts, and the OS process whose exit ends that
    session (empty if there is none). *is_by_process* ignores coding agents' session ids, and
    identifies people by their shell process instead of their user name.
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
        if user := _interactive_user(found):
            return sessions.of_person(user), ""
        if recorded := session_in(home, process):
            return recorded, process
    return sessions.of_process(found.program or "process", found.process), process


def _interactive_user(found: ProcessInfo) -> str | None:
    """Return the user of an interactive shell or SSH connection; None for any other process."""
    if any(map(os.environ.get, _AGENT_MARKERS)):
        return None
    # `ssh HOST mesh …` has no interactive shell, and its process ends with this command.
    program = found.command[0].partition(":")[0] if found.command else ""
    is_remote = program.rpartition("/")[2].startswith(_REMOTE)
    if not is_remote and not (_is_interactive_shell(found) and reads_terminal(found.process)):
        return None
    user = user_of(found.process)
    return None if user is None else _user_name(user)


def _user_name(user: int) -> str:
    """Return a user's name; for root under `sudo`, that of the invoking user."""
    import pwd  # noqa: PLC0415 - for people only

    if user == 0 and (sudo_user := os.environ.get("SUDO_USER")):
        return sudo_user
    try:
        return pwd.getpwuid(user).pw_name
    except KeyError:  # As in a container run with a numeric user.
        return f"user-{user}"


def _find_process() -> ProcessInfo | None:
    ancestors = list(_ancestors(os.getppid()))
    caller = next((ancestor for ancestor in ancestors if not _is_wrapper(ancestor)), None)
    # Under `docker exec` no caller is visible, and the one-line shell ends with this command.
    is_from_outside = not ancestors or ancestors[-1].parent == 0
    return ancestors[0] if caller is None and not is_from_outside else caller


def _is_wrapper(found: ProcessInfo) -> bool:
    if found.program in _WRAPPERS:
        return True
    # `bash -lc 'mesh claim …'` is a wrapper; a script or an interactive shell is a caller.
    return found.program in _SHELLS and _shell_mode(found.command[1:]) == "line"


def _is_interactive_shell(found: ProcessInfo) -> bool:
    """Whether the process is a shell that reads commands from standard input."""
    return found.program in _SHELLS and _shell_mode(found.command[1:]) == "interactive"


def _shell_mode(arguments: tuple[str, ...]) -> Literal["line", "script", "interactive"]:
    """Classify a shell by its arguments: one line (`-c`), a script, or interactive."""
    remaining = iter(arguments)
    for word in remaining:
        if word in {"-", "--"}:
            break
        if word[:1] not in {"-", "+"}:
            return "script"
        if word[:2] != "--" and "c" in word:
            return "line"
        if word in _OPTIONS_WITH_VALUE or (word[:2] != "--" and word.endswith("o")):
            next(remaining, None)
    return "interactive" if next(remaining, None) is None else "script"


def _ancestors(pid: int) -> Iterator[ProcessInfo]:
    for _ in range(_ANCESTORS_MAX):
        found = inspect_process(pid) if pid > 0 else None
        # PID 1 is every process's ancestor, so it is not a caller unless it is an interactive
        # shell, as in a container.
        if found is None or (pid == 1 and not _is_interactive_shell(found)):
            return
        yield found
        pid = found.parent
