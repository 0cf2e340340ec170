"""A user's machine in a network namespace: a home, a clone with an origin, and local servers."""

from __future__ import annotations

import ctypes
import os
import shutil
import socket
import subprocess
import sys
import threading
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import pytest

from mesh.storage.home import Home
from mesh.worker.agents.driver import PROFILES
from mesh.worker.confinement import UNCONFINED, enforce
from mesh.worker.sandbox.setup import confining, open_sandbox
from mesh.worker.shell import Shell
from tests.cli.machine import LOOPBACK_ONLY, Machine
from tests.mesh.worker.git.projects import ENVIRONMENT, clone, make_origin, sh

MARKS = [pytest.mark.full, pytest.mark.netns, pytest.mark.timeout(300)]
#: A documentation address that the namespace gives to its own loopback interface.
ADDRESS = "192.0.2.1"
SRT = Path(sys.prefix, "srt")
_CLONE_NEWNET = 0x40000000


@contextmanager
def own_network():
    """Move this thread, and what it starts, into a new network namespace."""
    if not (shutil.which("bwrap") and shutil.which("ip")):
        pytest.skip("needs bubblewrap and iproute2")
    libc = ctypes.CDLL(None)
    with Path("/proc/thread-self/ns/net").open() as before:
        if libc.unshare(_CLONE_NEWNET):
            pytest.skip("needs the right to create a network namespace")
        try:
            assert [name for _, name in socket.if_nameindex()] == ["lo"]
            script = f"ip link set lo up && ip address add {ADDRESS}/32 dev lo"
            subprocess.run(script, shell=True, check=True)
            yield
        finally:
            assert libc.setns(before.fileno(), _CLONE_NEWNET) == 0


def srt_path():
    """Return the folders for PATH that have the srt of `make sandbox-tools`, and Node.js."""
    folder = SRT / "node_modules/.bin"
    if not ((folder / "srt").exists() and shutil.which("socat") and shutil.which("rg")):
        pytest.skip("needs socat, ripgrep and `make sandbox-tools`")
    return os.pathsep.join([str(folder), str(Path(shutil.which("node")).parent)])


class _Files(SimpleHTTPRequestHandler):
    def log_message(self, *_):
        self.server.requests.append(self.path)


@dataclass
class Site:
    folder: Path
    home: Path
    origin: Path
    clone: Path
    machine: Machine
    resources: ExitStack

    def sh(self, script, folder=None):
        return sh(folder or self.clone, script)

    def use(self, tool):
        """Choose what `--sandbox` confines with. The end of the site restores PATH."""
        if tool == "srt":
            os.environ["PATH"] = os.pathsep.join([srt_path(), os.environ["PATH"]])
        self.sh(f"git config mesh.sandboxTool {tool}")

    def start_node(self):
        self.machine.ok("init", "--name", "shop")
        self.resources.callback(self.machine.end)
        self.machine.ok("up", *LOOPBACK_ONLY)

    def task(self, title, *options):
        return self.machine.ok("create", title, "--set", "max_retries=0", *options)["id"]

    def work(self, *arguments, **variables):
        return self.machine.run("work", "--until-empty", *arguments, cwd=self.clone, **variables)

    def serve(self, folder, address=ADDRESS):
        """Serve the files in *folder*; return the server, which has `host` and `requests`."""
        server = ThreadingHTTPServer((address, 0), partial(_Files, directory=folder), False)
        server.socket.bind((address, 0))
        server.server_activate()
        server.host, server.requests = f"{address}:{server.socket.getsockname()[1]}", []
        threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
        self.resources.callback(server.server_close)
        self.resources.callback(server.shutdown)
        return server

    def worktree(self, name="aaaabbbb"):
        """Add a worktree that looks like a task's."""
        self.sh(f"git worktree add -q -b mesh/{name}-task .worktrees/{name}")
        return self.clone / ".worktrees" / name

    def confine(self, *, wrap=None, agent=None):
        """Confine this process's commands for the rest of the test; return a shell."""
        login = PROFILES[agent].login if agent else None
        self.sandbox = open_sandbox(Home(self.machine.home), self.clone, wrap=wrap, login=login)
        self.resources.callback(enforce, UNCONFINED)
        self.resources.enter_context(confining(self.sandbox, self.clone))
        return self.resources.enter_context(closing(Shell(120)))


@contextmanager
def opened_site(folder):
    with own_network(), pytest.MonkeyPatch.context() as patch, ExitStack() as resources:
        home = folder / "user"
        home.mkdir()
        for name in os.environ.keys() - {"PATH", "LANG", "PYTHONDONTWRITEBYTECODE"}:
            if not name.startswith("PYTEST"):
                patch.delenv(name)
        path = os.pathsep.join([str(Path(sys.executable).parent), os.environ["PATH"]])
        for name, value in {**ENVIRONMENT, "HOME": str(home), "PATH": path}.items():
            patch.setenv(name, value)
        origin, machine = make_origin(folder), Machine(home / "node")
        yield Site(folder, home, origin, clone(origin, "shop"), machine, resources)
