"""
Starting and stopping a process, without a shell and in its own session and process group.

Output goes directly to a file, so the process survives if the node is killed. An environment
variable marks the process and its descendants, so that they can be found after a crash.
"""

from __future__ import annotations

import os
import pwd
import shutil
import signal
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import trio

from mesh.core.errors import Precondition
from mesh.core.sessions import Process
from mesh.features.processes.bubblewrap import Mount, find_bubblewrap, mount_options
from mesh.features.processes.spec import FOLDER, ProcessSpec
from mesh.node.node import Node
from mesh.observe.logs import LOG_BYTES_MAX
from mesh.observe.process_tree import GRACE_S, ProcessTree
from mesh.observe.processes import inspect_process, is_running
from worknode_mesh import FOLDER as PACKAGES
from worknode_mesh import PRELUDE

MARKER: Final = "MESH_PROCESS"
_TMP: Final = Path("/tmp")  # noqa: S108
_POLL_S: Final = 0.05


def marker_of(node: Node, name: str) -> str:
    """Return the `NAME=value` environment entry that tags a process and its OS descendants."""
    return f"{MARKER}={node.node_key.hex()[:16]}/{name}"


def log_of(node: Node, name: str) -> Path:
    """Return the path of the process's log file."""
    return node.home.path / FOLDER / f"{name}.log"


async def start(node: Node, spec: ProcessSpec, user: str = "") -> trio.Process:
    """
    Start the OS process that *spec* describes, as the Unix user *user* if one is named.

    Raises:
        OSError: The program is missing, or the system refused to start it.
        Precondition: A sandbox was requested but is not available, or *user* does not exist or
            cannot be switched to.
    """
    name, _, value = marker_of(node, spec.name).partition("=")
    environment = {"MESH_HOME": str(node.home.path), **spec.environment, name: value}
    credentials = _credentials(user, environment) if user else {}
    command = (*_wrapper_command(node, spec), *spec.command)
    output = os.open(log_of(node, spec.name), os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    try:
        return await trio.lowlevel.open_process(
            command,
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=subprocess.STDOUT,
            cwd=spec.folder,
            env=environment,
            start_new_session=True,
            **credentials,
        )
    finally:
        os.close(output)


def _credentials(user: str, environment: dict[str, str]) -> dict[str, Any]:
    """Return the `Popen` options to run as *user*, and set HOME and USER in *environment*."""
    try:
        account = pwd.getpwnam(user)
    except KeyError:
        raise Precondition(
            f"the setting spawn_user {user!r:.80} is not a user of this machine",
            hint="name an existing user: mesh config set spawn_user NAME",
        ) from None
    if account.pw_uid == os.geteuid():
        return {}
    if os.geteuid() != 0:
        raise Precondition(
            f"the setting spawn_user is {user!r:.80}, but only root can switch users",
            hint="run the node as root or as that user, or clear the setting",
        )
    environment.update(HOME=account.pw_dir, USER=user, LOGNAME=user)
    groups = os.getgrouplist(user, account.pw_gid)
    return {"user": account.pw_uid, "group": account.pw_gid, "extra_groups": groups}


def _wrapper_command(node: Node, spec: ProcessSpec) -> tuple[str, ...]:
    """Return the `setpriv` and sandbox (`bwrap`) arguments to put before a process's command."""
    setpriv = shutil.which("setpriv")
    unprivileged = (setpriv, "--no-new-privs", "--") if setpriv else ()
    if spec.is_strict:
        find_bubblewrap()
        return (*unprivileged, *_strict_sandbox(node, spec))
    if not spec.is_sandboxed:
        return unprivileged
    bwrap = find_bubblewrap()
    home = node.home
    socket = node.home.find_socket()
    if spec.folder == "/":
        raise Precondition(
            "a sandbox cannot run in /: the whole file system would be writable",
            hint="change to another directory first",
        )
    # The empty /tmp must not hide `mesh` itself if it is installed there.
    hidden = [folder for folder in (Path(sys.prefix), Path(PACKAGES)) if _TMP in folder.parents]
    # The process can read the file system and write its own folder, but cannot see the node's key.
    mounts = (
        Mount(_TMP, "empty"),
        *map(Mount, hidden),
        Mount(Path(spec.folder), "write"),
        *map(Mount, (home.path, *([] if socket is None else [socket.parent]))),
        Mount(home.path / FOLDER, "empty"),
        Mount(home.key_path, source=Path(os.devnull)),
    )
    system = ("--ro-bind", "/", "/", "--dev", "/dev")
    return (*unprivileged, bwrap, *system, *mount_options(mounts), "--")


def _strict_sandbox(node: Node, spec: ProcessSpec) -> tuple[str, ...]:
    """Return the `mesh sandbox` command, whose process serves the socket and the proxy."""
    program = f"{PRELUDE}; import cli.__main__"
    # These name folders that the sandbox does not have.
    names = (name for name in spec.environment if not name.startswith(("XDG_", "TMPDIR")))
    options = ("--home", str(node.home.path), "--wrap=", *(f"--env={name}" for name in names))
    return (sys.executable, "-P", "-c", program, "sandbox", *options, "--")


def truncate_log(path: Path) -> None:
    """Rotate a process's log file if it is too large. Concurrent output may be lost."""
    with suppress(OSError):
        if path.stat().st_size > LOG_BYTES_MAX:
            shutil.copyfile(path, path.with_name(f"{path.name}.1"))
            os.truncate(path, 0)


async def terminate(node: Node, spec: ProcessSpec, process: Process) -> None:
    """Stop an OS process (SIGTERM, then SIGKILL), and its descendants if this node started it."""
    if spec.is_ours:
        tree = ProcessTree(marker_of(node, spec.name), process)
        await trio.to_thread.run_sync(tree.terminate, GRACE_S)
        return
    for number in (signal.SIGTERM, signal.SIGKILL):
        with trio.move_on_after(GRACE_S):
            if is_running(process):
                with suppress(ProcessLookupError, PermissionError):
                    os.kill(process.pid, number)
            while is_running(process):  # noqa: ASYNC110 - not our child, so there is no event
                await trio.sleep(_POLL_S)


def find_orphan(node: Node, spec: ProcessSpec) -> Process | None:
    """
    Find a running OS process that this node started just before the node itself crashed.

    Its process id was never saved, so it is recognized by an environment variable.
    """
    members = ProcessTree(marker_of(node, spec.name)).members()
    infos = filter(None, map(inspect_process, members))
    return next((info.process for info in infos if info.parent not in members), None)
