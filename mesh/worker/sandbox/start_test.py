"""The test before a worker's first claim: a command runs, and reaches nothing that is planted."""

from __future__ import annotations

import os
import socket
import sys
import tempfile
from contextlib import ExitStack, closing, suppress
from pathlib import Path
from typing import Final

from mesh.core.errors import Precondition
from mesh.worker.sandbox.sandbox import Sandbox
from mesh.worker.shell import Shell

#: Prints each argument that it can reach: a file, a Unix socket or a port.
_PROBE: Final = """
import _socket, sys
for it in sys.argv[1:]:
    try:
        if it.isdigit():
            _socket.socket().connect(("127.0.0.1", int(it)))
        elif it.endswith(".sock"):
            _socket.socket(_socket.AF_UNIX).connect(it)
        else:
            open(it, "rb").close()
        print(f"reached <{it}>")
    except OSError:
        pass
print("ended", 6 * 7)
"""


def run_start_test(sandbox: Sandbox, folder: Path) -> None:
    """Raise Precondition unless *sandbox*, which is enforced, works in *folder*."""
    with ExitStack() as resources:
        shell = resources.enter_context(closing(Shell()))
        if sandbox.is_tested:
            planted = _plant(sandbox, resources)
            argv = (sys.executable, "-IS", "-c", _PROBE, *planted)
        else:
            planted = {}
            argv = ("/bin/sh", "-c", "echo ended $((6 * 7))")
        probe = shell.run(argv, folder, gives_verdict=False)
    if probe.has_failed or "ended 42" not in probe.output:
        raise sandbox.failure(" ".join(probe.output.split())[-300:] or f"it {probe.ending}")
    if reached := [name for word, name in planted.items() if f"reached <{word}>" in probe.output]:
        raise Precondition(
            f"the sandbox does not confine: a test command reached {' and '.join(reached)}",
            hint="look for too wide an allowance with `mesh sandbox --dry-run`, and check that "
            "the `bwrap` or `srt` on PATH is the real program",
        )


def _plant(sandbox: Sandbox, resources: ExitStack) -> dict[str, str]:
    """Create what no command may reach; return the probe's arguments, with a name for each."""
    planted = {}
    for place in (Path.home(), sandbox.home.path):
        # The folder may be missing or read-only.
        with suppress(OSError):
            handle, name = tempfile.mkstemp(prefix=".mesh-", dir=place)
            os.close(handle)
            resources.callback(os.unlink, name)
            planted[os.path.realpath(name)] = f"a file in {place}"
    path = sandbox.new_folder() / "own.sock"
    if {*sandbox.policy.readable, *sandbox.policy.writable}.isdisjoint(path.parents):
        listener = resources.enter_context(socket.socket(socket.AF_UNIX))
        listener.bind(str(path))
        listener.listen()
        planted[str(path)] = "a socket of the worker"
    with suppress(OSError):
        if not sandbox.shares_ports:
            server = resources.enter_context(socket.create_server(("127.0.0.1", 0)))
            planted[str(server.getsockname()[1])] = "a port of this machine"
    return planted
