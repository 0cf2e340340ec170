"""
The process behind `tests.cli.forked`: it imports the product once, and forks for each connection.

A caller sends one letter with descriptors: its network and mount namespaces, and those that the
process gets. Then it sends a line with the request, and receives the process's id.

- With `a`, the caller *adopts* the process. The server makes it an orphan, and sends a byte.
- With `s`, a fork *supervises* it, sends its exit code, and kills it if the caller goes away.

The server also serves the releases, so it imports nothing from `tests`.
"""

from __future__ import annotations

import ast
import atexit
import ctypes
import fcntl
import gc
import io
import os
import pkgutil
import resource
import runpy
import select
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from importlib import import_module
from pathlib import Path
from types import ModuleType
from typing import Any, NoReturn

#: The module and function with which a release launches its node early.
_PRELAUNCHERS = {"cli.daemon.prefork": "prelaunch", "cli.launching": "launch_ahead"}
#: Modules that run a program when imported, or that few processes need and are slow to import.
NOT_PRELOADED = (
    *("__main__", "cli.commands.sim", "cli.demo", "mesh.api.http", "mesh.integrations"),
    "sitecustomize",
)
#: What the product imports on first use, in most processes.
LIBRARIES = ("anyio._backends._asyncio", "anyio._backends._trio", "zeroconf.asyncio")
_DESCRIPTORS_MAX = 32
_PR_CAPBSET_DROP = 24
_CAPABILITY_VERSION = 0x20080522
#: CAP_DAC_OVERRIDE and CAP_DAC_READ_SEARCH.
_FILE_CAPABILITIES = (1, 2)


def serve() -> dict[str, Any]:
    """Serve until standard input ends. Returns only in a forked process, with its request."""
    listener = socket.socket(fileno=int(sys.argv[1]))
    gc.disable()
    for name in ("cli", "mesh", *LIBRARIES):
        _preload(name)
    # Otherwise each child's first collection would copy every page.
    gc.freeze()
    gc.enable()
    # Ctrl-C is for the tests. With SIGCHLD ignored, no supervisor remains as a zombie.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)
    while sys.stdin not in select.select([listener, sys.stdin], [], [])[0]:
        with listener.accept()[0] as connection:
            mode, descriptors, *_ = socket.recv_fds(connection, 1, _DESCRIPTORS_MAX)
            if (pid := os.fork()) == 0:
                listener.close()
                _fork_again(connection, is_supervised=mode == b"s")
                return _prepare(connection, *descriptors)
            for descriptor in descriptors:
                os.close(descriptor)
            if mode == b"a":
                with suppress(ChildProcessError):
                    os.waitpid(pid, 0)
                with suppress(ConnectionError):
                    connection.send(b"\n")
    os._exit(0)


def _preload(name: str) -> None:
    # A process that needs a broken module reports it.
    with suppress(Exception):
        for found in pkgutil.iter_modules(getattr(import_module(name), "__path__", ()), f"{name}."):
            if not any(part in found.name for part in NOT_PRELOADED):
                _preload(found.name)


def _fork_again(connection: socket.socket, *, is_supervised: bool) -> None:
    """Returns only in the new process."""
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    if (pid := os.fork()) == 0:
        return
    if is_supervised:
        _close_all_but([connection.fileno()])
        ends = select.poll()
        ends.register(os.pidfd_open(pid), select.POLLIN)
        ends.register(connection, select.POLLRDHUP)
        if connection.fileno() in dict(ends.poll()):
            os.kill(pid, signal.SIGKILL)
        with suppress(ConnectionError):
            connection.sendall(b"%d\n" % os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
    os._exit(0)


def _prepare(
    connection: socket.socket, network: int, mounts: int, *descriptors: int
) -> dict[str, Any]:
    """Read the request, and do what `Popen` does before it returns."""
    with connection.makefile("r") as lines:
        request = ast.literal_eval(lines.readline())
    for kind, namespace in (("net", network), ("mnt", mounts)):
        is_elsewhere = os.fstat(namespace).st_ino != Path("/proc/self/ns", kind).stat().st_ino
        if is_elsewhere and ctypes.CDLL(None).setns(namespace, 0):
            raise OSError(f"cannot join the caller's namespace {kind}")
    os.chdir(request["cwd"])
    os.umask(request["umask"])
    if request.get("new_session"):
        os.setsid()
    if request.get("process_group", -1) >= 0:
        os.setpgid(0, request["process_group"])
    if "open_files" in request:
        resource.setrlimit(resource.RLIMIT_NOFILE, request["open_files"])
    if request.get("as_user"):
        _obey_file_permissions()
    if "parent" in request:
        # A command's session is named after its parent, which must be the shell.
        own, getppid = os.getpid(), os.getppid
        os.getppid = lambda: request["parent"] if os.getpid() == own else getppid()
    _take_on(request["command"], request["env"])
    connection.sendall(b"%d\n" % os.getpid())
    connection.close()
    _arrange(dict(zip(request["numbers"], descriptors, strict=True)))
    return request


def _obey_file_permissions() -> None:
    """Drop the capabilities by which root ignores file permissions, also for later programs."""
    libc = ctypes.CDLL(None)
    header = (ctypes.c_uint32 * 2)(_CAPABILITY_VERSION, 0)
    sets = (ctypes.c_uint32 * 6)()
    failures = [libc.capget(header, sets)]
    for capability in _FILE_CAPABILITIES:
        failures.append(libc.prctl(_PR_CAPBSET_DROP, capability, 0, 0, 0))
        for index in range(3):
            sets[index] &= ~(1 << capability)
    if any(failures) or libc.capset(header, sets):
        raise OSError("cannot drop root's access to all files")


def _take_on(command: Sequence[str], env: Mapping[str, str]) -> None:
    """Take on the command line and the environment that `exec` would have given, also in /proc."""
    os.environ.clear()
    os.environ.update(env)
    stat = Path("/proc/self/stat").read_text().rpartition(")")[2].split()
    variables = [f"{name}={value}" for name, value in env.items()]
    for words, bounds in ((command, stat[45:47]), (variables, stat[47:49])):
        start, end = map(int, bounds)
        text = b"\0".join(map(os.fsencode, words))[: end - start - 1]
        ctypes.memmove(start, text.ljust(end - start, b"\0"), end - start)
    sys.orig_argv = list(command)
    sys.dont_write_bytecode = bool(env.get("PYTHONDONTWRITEBYTECODE"))
    time.tzset()
    with suppress(KeyError):
        clock = sys.modules["mesh.node.clock"]
        clock._offset_ms = int(env.get(clock.OFFSET_VARIABLE, "0"))
    signal.signal(signal.SIGINT, signal.default_int_handler)


def _arrange(descriptors: Mapping[int, int]) -> None:
    """Give each descriptor its number, and close all others."""
    free = max(descriptors) + 1
    moved = {number: fcntl.fcntl(it, fcntl.F_DUPFD, free) for number, it in descriptors.items()}
    for number, descriptor in moved.items():
        os.dup2(descriptor, number)
    _close_all_but(descriptors)


def _close_all_but(kept: Sequence[int]) -> None:
    for descriptor in {int(entry.name) for entry in os.scandir("/proc/self/fd")} - {*kept}:
        with suppress(OSError):
            os.close(descriptor)


def _open_streams(*, is_unbuffered: bool) -> None:
    for number, name in enumerate(("stdin", "stdout", "stderr")):
        old = getattr(sys, name)
        is_direct = is_unbuffered and number > 0
        raw = io.FileIO(number, "w" if number else "r", closefd=False)
        raw.name = old.name
        buffered = io.BufferedWriter if number else io.BufferedReader
        new = io.TextIOWrapper(
            raw if is_direct else buffered(raw),
            old.encoding,
            old.errors,
            "\n",
            line_buffering=not is_unbuffered and (number == 2 or raw.isatty()),
            write_through=is_unbuffered,
        )
        new.mode = raw.mode[0]
        setattr(sys, name, new)
        setattr(sys, f"__{name}__", new)


def run(command: Sequence[str]) -> None:
    """Do what the interpreter does with its command line."""
    words, flags = list(command[1:]), set()
    while words[0] in {"-u", "-P"}:
        flags.add(words.pop(0))
    _open_streams(is_unbuffered="-u" in flags or bool(os.environ.get("PYTHONUNBUFFERED")))
    if "-P" not in flags and not os.environ.get("PYTHONSAFEPATH"):
        first = {"-c": "", "-m": Path.cwd()}.get(words[0], Path(words[0]).resolve().parent)
        sys.path.insert(0, str(first))
    main = sys.modules["__main__"] = ModuleType("__main__")
    match words:
        case ["-m", "cli", *arguments]:
            sys.argv[:] = ["-m", *arguments]
            _run_mesh(partial(runpy._run_module_as_main, "cli"))
        case [script, *_] if script == str(Path(sys.executable).with_name("mesh")):
            sys.argv[:] = words
            _run_mesh(import_module("worknode_mesh").main)
        case ["-m", module, *arguments]:
            sys.argv[:] = ["-m", *arguments]
            runpy._run_module_as_main(module)
        case ["-c", program, *arguments]:
            sys.argv[:] = ["-c", *arguments]
            exec(compile(program, "<string>", "exec", dont_inherit=True), vars(main))
        case [script, *_]:
            sys.argv[:] = words
            main.__file__ = str(Path(script).absolute())
            source = Path(script).read_bytes()
            exec(compile(source, main.__file__, "exec", dont_inherit=True), vars(main))


def _run_mesh(main: Callable[[], object]) -> None:
    """Run the command. Its node is forked first, while this process is as clean as a new one."""
    for name, function in _PRELAUNCHERS.items():
        if module := sys.modules.get(name):
            setattr(module, function, partial(_by_fork, getattr(module, function)))
            break
    else:
        _prelaunch(sys.argv[1:])
    main()


def _by_fork(launch: Callable[..., Any], *arguments: Any) -> Any:
    subprocess.Popen = _ForkedNode
    try:
        return launch(*arguments)
    finally:
        subprocess.Popen = _ForkedNode.__base__


def _prelaunch(words: Sequence[str]) -> None:
    """Fork the node that `mesh up` or `mesh join` will launch. A wrong guess only costs time."""
    home = os.environ.get("MESH_HOME", "")
    if "--home" in words[:-1]:
        index = words.index("--home")
        home, words = words[index + 1], [*words[:index], *words[index + 2 :]]
    command = next((word for word in words if not word.startswith("-")), "")
    if command not in {"up", "join"} or {"--foreground", "--help", "-h"} & set(words):
        return
    # If a standard stream were closed, the socket would take its descriptor.
    if not (home and sys.stdin and sys.stdout and sys.stderr):
        return
    spawn = import_module("cli.daemon.spawn")
    launch = spawn.launch
    unused = [_by_fork(launch, os.path.realpath(home))]
    spawn.launch = lambda home: unused.pop() if unused else launch(home)

    @atexit.register
    def kill_unused() -> None:
        for process, channel in unused:
            with process, channel:
                process.kill()


class _ForkedNode(subprocess.Popen):
    """The node's process, `python -P -c PROGRAM ...`, forked instead of executed."""

    def __init__(self, command: Sequence[str], **options: Any) -> None:
        self._options = options
        super().__init__(command)

    def _execute_child(self, *_: Any) -> None:
        self.pid = os.fork()
        if self.pid == 0:
            _exit_after(self._run)
        self._child_created = True

    def _run(self) -> None:
        subprocess.Popen = _ForkedNode.__base__
        os.setsid()
        _take_on(self.args, self._options["env"])
        null = os.open(os.devnull, os.O_RDWR)
        _arrange(dict.fromkeys(range(3), null) | {it: it for it in self._options["pass_fds"]})
        run(self.args)


def _exit_after(function: Callable[..., None], *arguments: Any) -> NoReturn:
    """Call the function, then exit as the interpreter would, without freeing any object."""
    code = 1
    is_interrupted = False
    try:
        try:
            function(*arguments)
            code = 0
        except SystemExit as stop:
            if isinstance(stop.code, int | None):
                code = stop.code or 0
            else:
                print(stop.code, file=sys.stderr)
        except BaseException as error:  # noqa: BLE001 - printed, as by the interpreter
            sys.excepthook(*sys.exc_info())
            is_interrupted = isinstance(error, KeyboardInterrupt)
        threading._shutdown()
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
    finally:
        if is_interrupted:
            signal.signal(signal.SIGINT, signal.SIG_DFL)
            signal.raise_signal(signal.SIGINT)
        os._exit(code)


if __name__ == "__main__":
    _exit_after(run, serve()["command"])
