"""
The services and variables of one run: `start` and `[env]` of the project file.

A sandbox gives each command a network of its own, so `start` cannot be a command of its own. A
script in front of the run's command sets the variables and runs `start`, inside any confinement.
The services are then part of that command's process tree, and end with it.
"""

from __future__ import annotations

import errno
import os
import re
import shlex
import socket
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from attrs import frozen

from mesh.worker.confinement import current, is_confined
from mesh.worker.watchdog import Watchdog, delete_folder

#: The ports of one run. The port after them stays bound, which reserves them.
PORTS: Final = 10
#: Below the ports that systems give to outgoing connections.
_FIRST_PORTS: Final = range(12_000, 15_000, PORTS + 1)
#: Shorter than an agent's `stall`, so that a `start` that never returns is not the task's fault.
START_S_MAX = 600
_FAILED: Final = "mesh: the start command failed"
_PORT: Final = re.compile(r"\$MESH_PORT\b|\$\{MESH_PORT\}")
#: The script is in a variable, since other users can read a command line.
SCRIPT: Final = "MESH_RUN_SCRIPT"
PREFIX: Final = ("/bin/sh", "-c", f'eval "${SCRIPT}"; unset {SCRIPT}; exec "$@"', "sh")
REAPER: Final = (sys.executable, "-IS", str(Path(__file__).with_name("reaper.py")))
#: The output goes to a file, since services go on writing, and an agent's output is parsed.
_START: Final = """
TMPDIR=$(mktemp -d "${{TMPDIR:-/tmp}}/XXXXXX") || exit
export TMPDIR MESH_START_LOG="$TMPDIR/start.log"
trap is_stopped=1 TERM
(
    sh -c {start} & start=$!
    (sleep {limit_s} && echo "it did not return within {limit_s} s" && kill -9 $start) & timer=$!
    wait $start; code=$?; kill $timer 2>/dev/null; exit $code
) </dev/null >>"$MESH_START_LOG" 2>&1 || {{
    code=$?; tail -n 200 "$MESH_START_LOG" >&2; {on_failure}
}}
trap - TERM; [ -z "$is_stopped" ] || exit 143
"""


@frozen
class Services:
    """
    What a run gets before its command starts.

    Attributes:
        variables: Entries of the form NAME=VALUE. Of two for one name, the later counts.
        may_fail: Whether the command runs even if *start* fails.
    """

    start: str | None = None
    variables: tuple[str, ...] = ()
    may_fail: bool = False

    def __bool__(self) -> bool:
        return bool(self.start or self.variables)

    @property
    def briefing(self) -> str:
        """What an agent needs to know."""
        text = (
            f"Before each of your turns, `{self.start}` starts services that are yours alone. Its "
            "output is in the file $MESH_START_LOG."
        )
        return text if self.start else ""

    @contextmanager
    def around(
        self,
        argv: Sequence[str],
        environment: Mapping[str, str],
        watchdog: Watchdog,
        prelude: str = "",
    ) -> Iterator[tuple[Sequence[str], Mapping[str, str]]]:
        """
        Yield the command that runs *argv* with these services. Raises OSError.

        *prelude* is shell text that runs after the variables are set, and before `start`.
        """
        if not self:
            if prelude:
                argv = (*PREFIX, *argv)
                environment = {**environment, SCRIPT: prelude}
            yield argv, environment
            return
        with _reserved_ports() as port, ExitStack() as resources:
            script = self._script(port, prelude)
            argv, environment = (*PREFIX, *argv), {**environment, SCRIPT: script}
            if self.start and not is_confined():
                # Not in TMPDIR, which may be too long for the path of a socket. The names repeat,
                # which bounds the watchdog's list.
                folder = Path("/tmp", f"mesh-run-{os.getpid()}-{id(watchdog):x}-{port}")  # noqa: S108
                watchdog.delete_at_end(folder)
                folder.mkdir(0o700)
                resources.callback(delete_folder, folder)
                environment["TMPDIR"] = str(folder)
            # A sandbox kills all that is left when its command exits, so the reaper runs inside it.
            if self.start and sys.platform == "linux" and current().shows_worker:
                argv = (*REAPER, *argv)
            yield argv, environment

    def failure_in(self, output: str) -> str | None:
        """Return the output of `start`, if it is the step that ended a failed run."""
        before, found, after = output.rpartition(f"\n{_FAILED}\n")
        return before + after if found and self.start and not self.may_fail else None

    def _script(self, port: int, prelude: str) -> str:
        lines = [f"export MESH_PORT={port}"]
        for name, _, value in (entry.partition("=") for entry in self.variables):
            # The worker's own entry makes Python import from the worktree.
            kept = '"${PYTHONPATH:+$PYTHONPATH:}"' if name == "PYTHONPATH" else ""
            text = shlex.quote(_PORT.sub(str(port), value))
            lines.append(f"export {shlex.quote(name)}={kept}{text}")
        lines.append(prelude)
        if self.start:
            ending = ":" if self.may_fail else f"printf '\\n{_FAILED}\\n' >&2; exit $code"
            start = shlex.quote(self.start)
            lines.append(_START.format(start=start, limit_s=START_S_MAX, on_failure=ending))
        return "\n".join(lines)


@contextmanager
def _reserved_ports() -> Iterator[int]:
    """Yield the first of `PORTS` free ports, which no other run on this machine gets."""
    for first in _FIRST_PORTS:
        with socket.socket() as reservation:
            if _binds(reservation, first + PORTS) and all(
                map(_is_free, range(first, first + PORTS))
            ):
                yield first
                return
    raise OSError(errno.EADDRINUSE, f"no {PORTS} ports from {_FIRST_PORTS.start} on are free")


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        return _binds(probe, port)


def _binds(unbound: socket.socket, port: int) -> bool:
    with suppress(OSError):
        unbound.bind(("127.0.0.1", port))
        return True
    return False
