"""Where the product meets the simulated world. Everything on the product's side is real."""

from __future__ import annotations

import fcntl
import io
import math
import os
import random
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, chdir, contextmanager
from email.message import Message
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import patch
from urllib.parse import urlsplit

import trio
from trio._core import _run as trio_run

from cli.commands import landing, work
from cli.commands.clone_setup import trial
from mesh.api import calls
from mesh.api.socket import client
from mesh.core.errors import Unavailable
from mesh.core.version import VERSION
from mesh.node import clock as node_clock
from mesh.node import commit_thread, inbox, sliced_work
from mesh.observe import masking, processes
from mesh.observe.process_tree import ProcessTree
from mesh.operations import timeslice
from mesh.storage.home import Home
from mesh.worker import execution, services, shell
from mesh.worker.clock import Clock
from mesh.worker.forge import http
from mesh.worker.git.clones.process import Git, Result
from mesh.worker.setup import login
from mesh.worker.watchdog import Watchdog
from tests.mesh.worker.forge import github_stand_in
from tests.mesh.worker.forge.front import Request
from tests.nights.programs import Program
from tests.nights.services import unwrapped

#: The trace's line for a push that has moved the target, although git reported a failure.
LOST_LANDING = "the reply to a landing's push is lost"
_NETWORK = {"fetch", "push", "ls-remote"}
#: Commands that change nothing, and whose answer depends only on the repository.
_READING = {
    *("cat-file", "check-ref-format", "config", "diff-tree", "for-each-ref", "log", "ls-tree"),
    *("grep", "merge-base", "rev-list", "rev-parse", "symbolic-ref", "var", "version"),
}
_WRITING = {
    "add",
    "bundle",
    "checkout",
    "commit-tree",
    "fetch",
    "merge",
    "merge-tree",
    "update-ref",
    "write-tree",
}
_OFFLINE = "fatal: unable to access 'https://git.invalid/': Could not resolve host: git.invalid"
_REFUSED = "git@git.invalid: Permission denied (publickey).\nfatal: Could not read from remote"
_FULL = "fatal: unable to write loose object file: No space left on device"


def _seeded(night):
    """Return the replacements that every night needs, as (owner, name, value)."""
    clock, entropy = night.clock, random.Random(night.seed)
    return [
        # Chance and time.
        (os, "urandom", entropy.randbytes),
        (random, "_urandom", entropy.randbytes),
        (random, "uniform", entropy.uniform),
        (trio_run, "_ALLOW_DETERMINISTIC_SCHEDULING", True),
        (trio_run, "_r", random.Random(night.seed)),
        (node_clock, "time", SimpleNamespace(time_ns=lambda: int(clock.wall() * 1e9))),
        *((module, "perf_counter", clock.now) for module in (calls, inbox, sliced_work, timeslice)),
        # A slice begins at the real `perf_counter`, which is the machine's uptime.
        (timeslice, "SLICE_S", math.inf),
        # The node's threads and processes, which would make the order a matter of speed.
        (trio, "run_process", _run_process),
        (trio.to_thread, "run_sync", _without_thread),
        (commit_thread.Worker, "__call__", lambda _, *call: _without_thread(*call)),
    ]


@contextmanager
def replacing(night, replacements):
    with ExitStack() as stack:
        night.folder.mkdir(exist_ok=True)
        stack.enter_context(chdir(night.folder))
        for owner, name, value in (*_seeded(night), *replacements):
            stack.enter_context(patch.object(owner, name, value))
        yield


class Seams:
    def __init__(self, night):
        self.night, self.clock = night, night.clock
        self._real_git, self._real_flock = Git._run, fcntl.flock
        self._real_inspect = processes.inspect_process

    def installed(self):
        clock = self.clock
        (temporary := self.night.folder / "tmp").mkdir()
        replaced = [
            # Time.
            (github_stand_in, "now", lambda: time.strftime("%FT%TZ", time.gmtime(clock.wall()))),
            (work, "SYSTEM", clock),
            *((Clock, name, self.system(name)) for name in vars(Clock) if not name.startswith("_")),
            # A worktree is reused only if it is on the clone's file system.
            (tempfile, "tempdir", str(temporary)),
            # Processes.
            (work, "identity", lambda _: clock.process.identity),
            *((module, "stop_signals", self.stop_signals) for module in (work, landing, trial)),
            (processes, "inspect_process", self.inspect_process),
            (ProcessTree, "members", lambda _: []),
            (Watchdog, "_send", lambda *_: None),
            # So that a run gets no real temporary folder.
            (services, "is_confined", lambda: True),
            *((module, "SupervisedProcess", self.program) for module in (execution, shell, login)),
            (fcntl, "flock", self.flock),
            *((sys, name, Console(self.night)) for name in ("stdout", "stderr")),
            (masking, "WITHHELD", {}),
            (masking, "IS_TRACKED", {}),
            # The node's socket, git and the forge.
            (Home, "find_socket", lambda home: home.path),
            (client, "_call_jsonl", self.call),
            (Git, "_run", lambda git, *command: self.git(git, *command)),  # noqa: PLW0108
            (http, "build_opener", lambda *_: SimpleNamespace(open=self.request)),
        ]
        return replacing(self.night, replaced)

    def system(self, name):
        """Return a method of the system's clock, which only `mesh setup` may use."""

        def method(_, *arguments):
            is_setup = self.clock.process and self.clock.process.name.endswith(".setup")
            assert is_setup, "the worker uses the system's clock, not the one that it was given"
            return getattr(self.clock, name)(*arguments)

        return method

    # -- processes ------------------------------------------------------------------------------

    @contextmanager
    def stop_signals(self, stopping):
        self.clock.process.stopping = stopping
        yield []

    def inspect_process(self, pid):
        process = self.night.processes.get(pid)
        if process is None:
            return self._real_inspect(pid)
        return None if process.is_dead else processes.ProcessInfo(process.identity, 1, ("mesh",))

    def program(self, argv, *, folder, environment, on_output, stdin=b"", **_):
        self.night.step(f"starting {Path(argv[-1]).name}")
        if not folder.is_dir():
            raise FileNotFoundError(2, "No such file or directory", str(folder))
        return Program(self.night, unwrapped(argv), folder, environment, stdin, on_output).start()

    def flock(self, file, mode):
        process = self.clock.process
        if process is None or mode & fcntl.LOCK_UN:
            return self._real_flock(file, mode)
        while True:
            try:
                self._real_flock(file, mode | fcntl.LOCK_NB)
            except BlockingIOError:
                if mode & fcntl.LOCK_NB:
                    raise
                self.clock.sleep(0.1)
            else:
                descriptor = file if isinstance(file, int) else file.fileno()
                for other in self.night.processes.values():
                    other.locked.pop(descriptor, None)
                process.locked[descriptor] = os.fstat(descriptor)
                return None

    # -- the node -------------------------------------------------------------------------------

    def call(self, _, request, wait_s, on_item, *, kept, until, on_progress):
        night, machine, name = self.night, self.clock.process.machine, request["op"]
        self.clock.sleep(night.random.uniform(0.001, 0.01))
        if machine.host.calls is None:
            raise client.NotRunning
        if name == client.PROBE:
            return {"data": None, "version": VERSION}
        night.judge.before_call(machine, name, request["arguments"])
        response = self.clock.wait_for(_respond, machine.host, request, wait_s, on_item, until)
        if response is None:
            raise ConnectionResetError
        if night.judge.after_call(machine, name, request["arguments"], response):
            night.step(name)
            if machine.ills["lost_reply"] and night.random.random() < 0.3:
                night.log(machine.name, f"the reply to {name} is lost")
                raise ConnectionResetError
        return response

    # -- git ------------------------------------------------------------------------------------

    def git(self, git, argv, variables, stdin, timeout_s):
        night, process = self.night, self.clock.process
        # A date that the caller has set stays, as when a rebase copies a commit.
        variables = {**night.git_dates(), **variables}
        if process is None:
            return self._real_git(git, argv, variables, stdin, timeout_s)
        machine, name = process.machine, _subcommand(argv)
        if name in _READING:
            return self._real_git(git, argv, variables, stdin, timeout_s)
        is_network = name in _NETWORK and "origin" in argv
        self.clock.sleep(night.random.uniform(0.005, 0.5 if is_network else 0.05))
        if failure := self._git_failure(machine, name, argv, timeout_s, is_network=is_network):
            return Result(128, "", failure)
        # The key is scripted too: a signature would change nothing but the commit's id.
        result = self._real_git(git, [a for a in argv if a != "-S"], variables, stdin, timeout_s)
        if is_network and name == "push":
            night.push_rates.note(machine, argv, result)
        night.step(f"git {name}")
        if (
            is_network
            and name == "push"
            and machine.ills["lost_push"]
            and night.random.random() < 0.5
        ):
            is_landing = result.code == 0 and ":refs/heads/main\t" in result.output
            night.log(machine.name, LOST_LANDING if is_landing else "the reply to a push is lost")
            return Result(128, "", "fatal: the remote end hung up unexpectedly")
        return result

    def _git_failure(self, machine, name, argv, timeout_s, *, is_network):
        ill = "hung_server" if is_network else "hung_signer" if "-S" in argv else None
        if machine.ills[ill]:
            self.clock.wait_for(machine.be_busy, timeout_s)
            raise Unavailable(f"git did not finish within {timeout_s:g} s")
        if is_network and (machine.ills["offline"] or machine.ills["login"]):
            return _OFFLINE if machine.ills["offline"] else _REFUSED
        is_writing = name in _WRITING or (name == "worktree" and "add" in argv)
        return _FULL if is_writing and machine.ills["full_disk"] else None

    # -- the forge ------------------------------------------------------------------------------

    def request(self, request, timeout):
        night, ills = self.night, self.clock.process.machine.ills
        self.clock.sleep(night.random.uniform(0.05, 0.3))
        if ills["forge_down"]:
            raise ConnectionRefusedError("Connection refused")
        headers, url = _headers(dict(request.header_items())), urlsplit(request.full_url)
        if ills["forge_token"]:
            del headers["Authorization"]
        target = f"{url.path}?{url.query}"
        handle = night.site.serve_log if url.hostname == "logs.invalid" else night.site.handle
        response = self.clock.in_loop(
            handle, Request(request.method, target, headers, request.data)
        )
        if request.method != "GET":
            night.step(f"{request.method} {url.path}")
            if ills["lost_request"] and night.random.random() < 0.5:
                night.log("forge", f"the reply to {request.method} {url.path} is lost")
                raise TimeoutError("timed out")
        answer = _Answer(response.body)
        answer.status, answer.headers = response.status, _headers(response.headers)
        return answer


class _Answer(io.BytesIO):
    length = 0


class Console(io.TextIOBase):
    """Puts what the commands print into the trace."""

    encoding = "utf-8"

    def __init__(self, night):
        self._night = night

    def write(self, text):
        process = self._night.clock.process
        for line in text.splitlines():
            if line.strip():
                self._night.printed(process.name if process else "?", line)
        return len(text)


async def _respond(host, request, wait_s, on_item, until):
    if host.calls is None:
        return None
    async with trio.open_nursery() as nursery:

        async def watch():
            while not until():  # noqa: ASYNC110 - the real client polls too
                await trio.sleep(1)
            nursery.cancel_scope.cancel()

        nursery.cancel_scope.relative_deadline = wait_s
        if until is not None:
            nursery.start_soon(watch)
        response = await host.respond(request, on_item)
        nursery.cancel_scope.cancel()
        return response
    raise TimeoutError


async def _without_thread(function, *arguments, **_):
    with trio.CancelScope(shield=True):
        await trio.sleep(0.001)
    return function(*arguments)


async def _run_process(argv, *, stdin, check, **_):
    return await _without_thread(
        lambda: subprocess.run(argv, input=stdin, capture_output=True, check=check)
    )


def _subcommand(argv):
    words = iter(argv[1:])
    for word in words:
        if word in {"-c", "-C"}:
            next(words)
        elif not word.startswith("-"):
            return word
    return ""


def _headers(values):
    headers = Message()
    for name, value in values.items():
        headers[name] = value
    return headers
