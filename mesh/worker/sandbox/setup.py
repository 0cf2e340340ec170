"""Building this machine's sandbox, and proving that it works before a task is claimed."""

from __future__ import annotations

import os
import socket
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Final

from attrs import evolve

from mesh.core.errors import Precondition, UsageError
from mesh.features.processes.bubblewrap import find_bubblewrap
from mesh.storage.home import Home
from mesh.worker.confinement import enforce
from mesh.worker.git.clones import project_values
from mesh.worker.git.clones.process import Git
from mesh.worker.sandbox.bubblewrap import Bubblewrap
from mesh.worker.sandbox.layout import Layout
from mesh.worker.sandbox.logins import Login
from mesh.worker.sandbox.mounts import scripts
from mesh.worker.sandbox.policy import Policy
from mesh.worker.sandbox.sandbox import Sandbox
from mesh.worker.sandbox.srt import Srt, find_srt
from mesh.worker.sandbox.wrapper import Wrapper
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


def open_sandbox(
    home: Home,
    folder: Path,
    *,
    wrap: str | None,
    login: Login | None,
    words: Sequence[str] = (),
    variables: Sequence[str] = (),
    other_logins: Mapping[str, Login] | None = None,
) -> Sandbox:
    """Return the sandbox for commands in *folder*'s clone. Raises UsageError, Precondition."""
    git = Git(folder)
    layout = Layout.of(folder.resolve())
    common = layout.common if layout else None

    def setting(key: str) -> list[str]:
        values = git.run("config", "-z", "--get-all", key).output.split("\0")[:-1]
        values = project_values.layered(common, key, values) if common else values
        return [*values, *variables] if key == "mesh.allowEnv" else values

    top = layout.top if layout else folder
    policy = Policy.read(setting, top, login or Login())
    policy = evolve(policy, scripts=scripts(words), other_logins=other_logins or {})
    if wrap:
        return Wrapper(policy, home, top, wrap)
    tool = ["srt" if sys.platform == "darwin" else "bubblewrap", *setting("mesh.sandboxTool")][-1]
    if tool == "srt":
        binds = project_values.flag(git, common, "mesh.allowLocalBinding")
        trusts = project_values.flag(git, common, "mesh.allowSystemTrust")
        return Srt(policy, home, top, find_srt(folder), allows_binding=binds, allows_trust=trusts)
    if tool != "bubblewrap":
        raise UsageError(
            f"the git setting mesh.sandboxTool has {tool!r:.60}", hint="use bubblewrap or srt"
        )
    return Bubblewrap(policy, home, top, find_bubblewrap())


@contextmanager
def confining(sandbox: Sandbox, folder: Path) -> Iterator[None]:
    """
    Confine this process's commands with *sandbox* from now on, and close it after the block.

    Raises Precondition if the start test fails in *folder*. There is no fallback.
    """
    with closing(sandbox):
        enforce(sandbox)
        _run_start_test(sandbox, folder)
        yield


def _run_start_test(sandbox: Sandbox, folder: Path) -> None:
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
