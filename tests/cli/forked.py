"""
Python processes that run the product, without the cost of starting Python and importing it.

As a pytest plugin, this module makes `subprocess.Popen` fork such a process from
`tests.cli.fork_server`. The process is still the test's child, with its own command line,
environment, directory and descriptors. Each version of the product has its own server.

A process that a fork cannot imitate gets a new interpreter, and so does every process of the tests
marked `new_interpreter`.
"""

from __future__ import annotations

import atexit
import ctypes
import os
import re
import resource
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from contextvars import ContextVar
from inspect import signature
from pathlib import Path
from typing import Any

import pytest

ROOT = Path(__file__).resolve().parents[2]
#: `MESH_TEST_FORK=0` starts a new interpreter for every process.
IS_ENABLED = sys.platform == "linux" and os.environ.get("MESH_TEST_FORK") != "0"
#: Where `tests.released.release` exports each release.
RELEASES = Path(sys.prefix, "releases")
#: The prefix with which a test makes root obey file permissions.
_AS_USER = ["setpriv", "--bounding-set", "-dac_override,-dac_read_search"]
#: Variables that are read at start-up or import, apart from those that a fork applies itself.
READ_AT_START = re.compile(r"PYTHON(?!DONTWRITEBYTECODE|UNBUFFERED)|LANG$|LC_|LD_|MESH_CRASH")
#: The room for a forked process's command line and its environment, which overwrite the server's.
ROOM_BYTES = 32_000

_IMPORTS_PRODUCT = re.compile(r"\b(?:import (?:[\w.]+, )*|from )(?:mesh|cli|worknode_mesh|tests)\b")
_MESH = str(Path(sys.executable).with_name("mesh"))
_PR_SET_CHILD_SUBREAPER = 36
_SERVERS: dict[Path, tuple[subprocess.Popen, str]] = {}
_SERVER_ENV = {k: v for k, v in os.environ.items() if not k.startswith("MESH_")}
_FIRST_NETWORK = os.open("/proc/self/ns/net", os.O_RDONLY) if IS_ENABLED else -1
_LOCK = threading.RLock()
_execute_child = subprocess.Popen._execute_child
_PARAMETERS = signature(_execute_child)
#: Overrides the test's choice.
_wants_fork: ContextVar[bool] = ContextVar("wants_fork")
#: None outside pytest, as in a benchmark. There, only `run_mesh` forks.
_test_allows_fork: bool | None = None


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    global _test_allows_fork  # noqa: PLW0603 - it applies to all of the test's threads
    _test_allows_fork = not item.get_closest_marker("new_interpreter")
    return (yield)


def source_environment(source: Path) -> dict[str, str]:
    """Variables that make Python import the product from *source*."""
    if source == ROOT:
        return {"PYTHONPATH": str(ROOT)}
    # Otherwise the working directory, usually the checkout, would come first.
    return {"PYTHONPATH": str(source), "PYTHONSAFEPATH": "1", "PYTHONDONTWRITEBYTECODE": ""}


def run_mesh(
    arguments: Sequence[str],
    *,
    env: Mapping[str, str],
    timeout_s: float,
    stdin: str = "",
    cwd: Path | None = None,
    is_forked: bool = True,
) -> subprocess.CompletedProcess[str]:
    """Run `python -m cli ARGUMENTS`, and capture its output."""
    command = [sys.executable, "-m", "cli", *map(os.fspath, arguments)]
    options = {"env": env, "cwd": cwd, "timeout": timeout_s, "input": stdin}
    token = _wants_fork.set(is_forked and _test_allows_fork is not False)
    try:
        return subprocess.run(command, capture_output=True, text=True, check=False, **options)
    finally:
        _wants_fork.reset(token)


def write_launcher(path: Path, *arguments: str) -> None:
    """Write a program for shells that stands for `python ARGUMENTS`; see `fork_client`."""
    command = shlex.join([sys.executable, *arguments])
    lines = ["#!/bin/sh", f'exec {command} "$@"', ""]
    # The server supervises the process with a call that conda's builds of Python lack.
    if IS_ENABLED and _test_allows_fork and hasattr(os, "pidfd_open"):
        address = _address_of_server(ROOT)
        client = [sys.executable, "-IS", str(Path(__file__).with_name("fork_client.py")), address]
        # What a task's command starts must stay in its process tree and its sandbox.
        may_fork = f'[ -z "$MESH_TASK_ID" ] && [ -S {address} ]'
        lines.insert(1, f'{may_fork} && exec {shlex.join(client)} {command} "$@"')
    path.write_text("\n".join(lines))
    path.chmod(0o755)


def _fork_or_execute(process: subprocess.Popen, *arguments: Any) -> None:
    call = _PARAMETERS.bind(process, *arguments).arguments
    request = _request_of(call) if _wants_fork.get(_test_allows_fork) else None
    if request is None:
        _execute_child(process, *arguments)
        return
    ends = [
        call[it] for it in ("p2cread", "p2cwrite", "c2pread", "c2pwrite", "errread", "errwrite")
    ]
    streams = (call["p2cread"], call["c2pwrite"], call["errwrite"])
    descriptors = {number: number if it == -1 else it for number, it in enumerate(streams)}
    process.pid = _fork(request, descriptors | {it: it for it in call["pass_fds"]})
    process._child_created = True
    process._close_pipe_fds(*ends)


if IS_ENABLED:
    subprocess.Popen._execute_child = _fork_or_execute


def _request_of(call: Mapping[str, Any]) -> dict[str, Any] | None:
    """Return what the server needs for the call of `Popen`; None if a fork would differ from it."""
    unsupported = ("executable", "preexec_fn", "shell", "uid", "gid", "gids")
    if any(call[it] for it in unsupported) or not isinstance(call["args"], list | tuple):
        return None
    words = list(map(os.fsdecode, call["args"]))
    given = os.environ if call["env"] is None else call["env"]
    env = {os.fsdecode(name): os.fsdecode(value) for name, value in given.items()}
    request = _take_prefixes(words, env)
    cwd = Path(os.fsdecode(call["cwd"] or ".")).absolute()
    source = Path(env.get("PYTHONPATH", ROOT))
    source = source if source.parent == RELEASES else ROOT
    if not (cwd.is_dir() and _runs_the_product(words, cwd) and _starts_alike(env, source)):
        return None
    if max(len(ascii(it)) for it in (words, env)) >= ROOM_BYTES:
        return None
    umask = re.findall(r"Umask:\s*(\d+)", Path("/proc/self/status").read_text())[0]
    return request | {
        "source": str(source),
        "command": words,
        "env": env,
        "cwd": str(cwd),
        "umask": int(umask, 8) if call["umask"] < 0 else call["umask"],
        "open_files": resource.getrlimit(resource.RLIMIT_NOFILE),
        "new_session": call["start_new_session"],
        "process_group": call["process_group"],
    }


def _take_prefixes(words: list[str], env: dict[str, str]) -> dict[str, Any]:
    """Remove the programs from *words* that only set something up, and return what they ask for."""
    request: dict[str, Any] = {"host": [], "as_user": False}
    if words[:3] == ["ip", "netns", "exec"]:
        has_own_mounts = words[4:6] == ["sh", "-c"] and words[6].endswith('exec "$@"')
        request["host"] = words[: 8 if has_own_mounts else 4]
        del words[: len(request["host"])]
    if words[: len(_AS_USER)] == _AS_USER:
        request["as_user"] = True
        del words[: len(_AS_USER)]
    if words[:1] == ["env"]:
        del words[0]
        while words and (assignment := re.fullmatch(r"(\w+)=(.*)", words[0], re.DOTALL)):
            env[assignment[1]] = assignment[2]
            del words[0]
    if words[:1] == [_MESH]:
        words.insert(0, sys.executable)
    return request


def _runs_the_product(words: Sequence[str], cwd: Path) -> bool:
    if words[:1] != [sys.executable]:
        return False
    rest = list(words[1:])
    while rest[:1] in (["-u"], ["-P"]):
        del rest[0]
    match rest:
        case ["-m", module, *_]:
            return module.partition(".")[0] in {"cli", "tests"}
        case ["-c", program, *_]:
            return _IMPORTS_PRODUCT.search(program) is not None
        case [script, *_] if (cwd / script).is_file():
            return _IMPORTS_PRODUCT.search((cwd / script).read_text(errors="replace")) is not None
    return False


def _starts_alike(env: Mapping[str, str], source: Path) -> bool:
    # Without LANG, Python chooses this locale.
    started = {"LANG": "C.UTF-8"} | _SERVER_ENV | source_environment(source)
    return all(value == started.get(it) for it, value in env.items() if READ_AT_START.match(it))


def _fork(request: Mapping[str, Any], descriptors: Mapping[int, int]) -> int:
    """Have the server fork a child of this process, with these *descriptors* by their numbers."""
    with ExitStack() as stack:
        connection = stack.enter_context(socket.socket(socket.AF_UNIX))
        namespaces = _open_namespaces(stack, request["host"])
        with _LOCK:
            address = _address_of_server(Path(request["source"]))
            with _adopting_orphans():
                connection.connect(address)
                socket.send_fds(connection, [b"a"], [*namespaces, *descriptors.values()])
                assert connection.recv(1), "the fork server has ended"
        connection.sendall(ascii({**request, "numbers": list(descriptors)}).encode() + b"\n")
        return int(stack.enter_context(connection.makefile("rb")).readline())


def _open_namespaces(stack: ExitStack, host: Sequence[str]) -> list[int]:
    """Open this thread's network and mount namespaces, or those that *host* gives a program."""
    process = "thread-self"
    if host:
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        holder = stack.enter_context(subprocess.Popen([*host, "sh", "-c", "echo; cat"], **pipes))
        assert holder.stdout.readline(), f"{host} has failed"
        process = str(holder.pid)
    paths = [Path("/proc", process, "ns", kind) for kind in ("net", "mnt")]
    return [stack.enter_context(path.open()).fileno() for path in paths]


@contextmanager
def _adopting_orphans() -> Iterator[None]:
    """Only briefly, since nobody here would wait for the nodes that commands leave behind."""
    prctl = ctypes.CDLL(None).prctl
    prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    try:
        yield
    finally:
        prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)


def _address_of_server(source: Path) -> str:
    """Replace a server that has died, or every later test of this process would fail."""
    if source not in _SERVERS or _SERVERS[source][0].poll() is not None:
        _SERVERS[source] = _start_server(source)
    return _SERVERS[source][1]


def _start_server(source: Path) -> tuple[subprocess.Popen, str]:
    """Start a server for *source*, which ends with this process. Return it and its address."""
    # A test may have replaced the folder for temporary files with one that is too long.
    folder = tempfile.mkdtemp(prefix="mesh-fork-", dir="/tmp")
    room = " " * ROOM_BYTES
    token = _wants_fork.set(False)
    with _in_first_network(), socket.socket(socket.AF_UNIX) as listener:
        listener.bind(f"{folder}/socket")
        listener.listen()
        program = Path(__file__).with_name("fork_server.py")
        process = subprocess.Popen(
            [sys.executable, "-P", program, str(listener.fileno()), room],
            env=_SERVER_ENV | source_environment(source) | {"ROOM": room},
            cwd=ROOT,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            pass_fds=[listener.fileno()],
        )
    _wants_fork.reset(token)
    atexit.register(_end_server, process, folder)
    return process, f"{folder}/socket"


@contextmanager
def _in_first_network() -> Iterator[None]:
    """Leave the test's own network namespace, if it has one. What stays there is killed with it."""
    with Path("/proc/thread-self/ns/net").open() as own, ExitStack() as stack:
        if not os.path.sameopenfile(own.fileno(), _FIRST_NETWORK):
            os.setns(_FIRST_NETWORK)
            stack.callback(os.setns, own)
        yield


def _end_server(process: subprocess.Popen, folder: str) -> None:
    with process:
        process.kill()
    shutil.rmtree(folder, ignore_errors=True)
