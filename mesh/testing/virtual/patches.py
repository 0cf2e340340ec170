"""
Every patch of virtual time. `virtual_time` applies them for a block, and undoes them at its end.

Only the calling thread takes turns, and those that it starts, directly or not. Older threads keep
their real waits and monotonic clock. Each replacement looks up its caller's simulation, so one that
a module has kept works in later blocks too, and does what the original does between them.
"""

from __future__ import annotations

import _thread
import asyncio
import logging
import math
import os
import platform
import queue
import random
import select
import selectors
import socket
import sqlite3
import subprocess
import sys
import threading
import time
import traceback
from _thread import get_ident
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from contextlib import AbstractContextManager, ExitStack, contextmanager, nullcontext, suppress
from functools import cache, partial
from importlib import import_module, metadata
from multiprocessing.process import BaseProcess
from operator import attrgetter
from types import MethodType, ModuleType, SimpleNamespace
from typing import Any, Final, NamedTuple
from unittest.mock import patch
from weakref import WeakKeyDictionary

import trio

from mesh.api.sdk.process import helpers
from mesh.api.sdk.usage.spending import free_models
from mesh.api.socket import server
from mesh.core.errors import Precondition
from mesh.features.agents import prices
from mesh.testing.virtual import holdings, sleeps
from mesh.testing.virtual.outside import Outside
from mesh.testing.virtual.turns import GROUP, MEMBERS, REAL, Group, Member, ProgramEnded, Turns
from mesh.testing.virtual.watchdog import watch

#: The threads of killed programs are interrupted this often, and get this long each time. Guesses.
_UNWINDINGS_MAX: Final = 10
_UNWINDING_S: Final = 10.0
#: These modules keep the originals: those that define them, and pytest's stopwatch.
_UNTOUCHED: Final = frozenset({"_thread", "_queue", "posix", "_pytest.timing", __name__})
#: The attributes of a pool that belong to its threads.
_POOL_STATE: Final = ("_work_queue", "_idle_semaphore", "_threads", "_shutdown_lock")
#: The names that the patches rely on, although no manual promises them, by module.
PRIVATE_NAMES: Final = {
    "threading": ("_allocate_lock", "_CRLock", "_PyRLock"),
    "queue": ("_PySimpleQueue",),
    "concurrent.futures.thread": ("_threads_queues",),
    "trio._core._run": (
        "TheIOManager.get_events",
        "TheIOManager.wait_readable",
        "_r",
        "_ALLOW_DETERMINISTIC_SCHEDULING",
    ),
    "trio._core._thread_cache": ("ThreadCache.start_thread_soon",),
}

_one_at_a_time: Final = REAL.lock()
#: Holds what has changed the wall clock, while a block runs.
_wall_clock: Final = ExitStack()


def _return_to_real_time() -> None:
    """In a forked child, nothing would move the clock."""
    MEMBERS.clear()
    _wall_clock.close()


os.register_at_fork(after_in_child=_return_to_real_time)


class _Patch(NamedTuple):
    owner: Any
    name: str
    value: Any


# -- clocks and chance --------------------------------------------------------------------------


def _seconds(real: Callable[[], float]) -> float:
    me = MEMBERS.get(get_ident())
    return real() if me is None else (me.turns.now_us - me.lag_us) / 1e6


def _nanoseconds(real: Callable[[], int]) -> int:
    me = MEMBERS.get(get_ident())
    return real() if me is None else (me.turns.now_us - me.lag_us) * 1_000


def _urandom(real: Callable[[int], bytes], size: int) -> bytes:
    me = MEMBERS.get(get_ident())
    return real(size) if me is None else me.turns.entropy(_consumer()).randbytes(size)


def _consumer() -> str:
    """
    Name the package that is asking for random bytes, directly or through the standard library.

    A library may draw more or fewer in a process's first block, as for its ids or at its import.
    From a shared source, all later ids and keys would then differ.
    """
    for frame, _ in traceback.walk_stack(sys._getframe(2)):  # noqa: SLF001 - it is documented
        package = str(frame.f_globals.get("__name__")).partition(".")[0]
        if package not in sys.stdlib_module_names:
            return "" if package in sleeps.OWN_PACKAGES else f" {package}"
    return ""


def _select(real: Any, read: Any, write: Any, other: Any, timeout: float | None = None) -> Any:
    if (me := MEMBERS.get(get_ident())) is not None:
        me.turns.wait(me, lambda: any(real(read, write, other, 0)), timeout)
        timeout = 0
    return real(read, write, other, timeout)


def _process_wide(real: Any, opening: Callable[[], AbstractContextManager[Any]]) -> Any:
    """Give each program its own process-wide object, which is closed at the end of the block."""
    if (me := MEMBERS.get(get_ident())) is None:
        return real(opening)
    key = (GROUP.get(), opening)
    if key not in me.turns.shared:
        me.turns.shared[key] = me.turns.closing.enter_context(opening())
    return me.turns.shared[key]


class _AnyLock(type):
    """`threading.Lock` is a class, so programs may test locks against it."""

    def __instancecheck__(cls, instance: object) -> bool:
        is_real = cls is _Lock and type(instance) is type(_one_at_a_time)
        return is_real or super().__instancecheck__(instance)


class _Lock(metaclass=_AnyLock):
    """A `threading.Lock`, on which conditions, events, queues and futures are built."""

    def __init__(self) -> None:
        self._real = REAL.lock()
        self.release = self._real.release
        self.locked = self._real.locked

    def acquire(self, blocking: bool = True, timeout: float = -1) -> bool:  # noqa: FBT001, FBT002
        real = self._real
        is_taken: bool = real.acquire(False)
        if is_taken or not blocking:
            return is_taken
        if (me := MEMBERS.get(get_ident())) is None:
            return bool(real.acquire(True, timeout))
        attempt = partial(real.acquire, False)
        return bool(me.turns.wait(me, attempt, None if timeout < 0 else timeout))

    __enter__ = acquire

    def __exit__(self, *_: object) -> None:
        self.release()

    def _at_fork_reinit(self) -> None:
        self._real._at_fork_reinit()  # noqa: SLF001 - the standard library calls this


def _new_rlock() -> Any:
    """Return the `RLock` that is built on `_Lock`. Trio needs the one in C, for signal handlers."""
    caller = sys._getframe(2).f_globals.get("__name__", "")  # noqa: SLF001 - it is documented
    return _thread.RLock() if caller.startswith("trio.") else vars(threading)["_PyRLock"]()


#: The originals and replacements of what modules may also have imported by name. The replacements
#: are bound methods, so that, like built-in functions, they get no `self` in a class.
_FUNCTIONS: Final = tuple(
    (real, MethodType(body, real))
    for real, body in (
        (time.monotonic, _seconds),
        (time.perf_counter, _seconds),
        (time.monotonic_ns, _nanoseconds),
        (time.perf_counter_ns, _nanoseconds),
        (time.sleep, sleeps.sleep),
        (asyncio.sleep, sleeps.sleep_in_asyncio),
        (trio.sleep, sleeps.sleep_in_trio),
        (os.urandom, _urandom),
        (select.select, _select),
        (sqlite3.connect, holdings.connect),
        (helpers.process_wide, _process_wide),
    )
)


@cache
def _replacements() -> list[tuple[Any, Any]]:
    simple_queue = type("SimpleQueue", (vars(queue)["_PySimpleQueue"],), {})
    return [*_FUNCTIONS, (threading.Lock, _Lock), (queue.SimpleQueue, simple_queue)]


def _rebind(pairs: list[tuple[Any, Any]]) -> None:
    """In every module, replace the first value of each pair by the second."""
    replacements = {id(old): new for old, new in pairs}
    for module_name, module in list(sys.modules.items()):
        if module_name in _UNTOUCHED or not issubclass(type(module), ModuleType):
            continue
        # A plain `vars` would load a lazy module.
        names = object.__getattribute__(module, "__dict__")
        if not replacements.keys().isdisjoint(map(id, list(names.values()))):
            for name, value in list(names.items()):
                if id(value) in replacements:
                    names[name] = replacements[id(value)]


def _chance(seed: int) -> list[_Patch]:
    run = sys.modules["trio._core._run"]
    real_seed = random.Random.seed

    def reseed(generator: random.Random, a: Any = None, version: int = 2) -> None:
        """Seed from the patched `os.urandom`. Without a value, the original asks the system."""
        is_open = a is None and get_ident() in MEMBERS
        real_seed(generator, os.urandom(32) if is_open else a, version)

    return [
        _Patch(random.Random, "seed", reseed),
        _Patch(run, "_ALLOW_DETERMINISTIC_SCHEDULING", True),
        _Patch(run, "_r", random.Random(f"trio {seed}")),  # noqa: S311 - for the order of tasks
    ]


# -- threads ------------------------------------------------------------------------------------

_members_by_thread: Final[WeakKeyDictionary[threading.Thread, Member]] = WeakKeyDictionary()


def _threads() -> list[_Patch]:
    real_start = threading.Thread.start
    real_join = threading.Thread.join
    real_is_alive = threading.Thread.is_alive

    def start(thread: threading.Thread) -> None:
        me = MEMBERS.get(get_ident())
        if me is None or thread.ident is not None:
            real_start(thread)
            return
        member = Member(me.turns, GROUP.get(), me.patience_s)
        _members_by_thread[thread] = member
        vars(thread)["run"] = partial(_run_in_turns, thread, thread.run, member)
        if member.group is not None:
            thread.daemon = True
        # The new thread reports its start outside any turn, so the wait for that is a real one.
        del MEMBERS[me.ident]
        try:
            real_start(thread)
        finally:
            if not me.turns.is_over:
                MEMBERS[me.ident] = me
        me.turns.admit(member)

    def join(thread: threading.Thread, timeout: float | None = None) -> None:
        me = MEMBERS.get(get_ident())
        member = _members_by_thread.get(thread)
        if me is None or member is None or member is me or member.turns is not me.turns:
            real_join(thread, timeout)
        elif me.turns.wait(me, lambda: member.has_left, timeout):
            real_join(thread)

    def is_alive(thread: threading.Thread) -> bool:
        member = _members_by_thread.get(thread)
        return not (member and member.has_left) and real_is_alive(thread)

    cache_class = sys.modules["trio._core._thread_cache"].ThreadCache
    return [
        _Patch(threading, "_allocate_lock", _Lock),
        _Patch(threading, "_CRLock", _new_rlock),
        _Patch(threading.Thread, "start", start),
        _Patch(threading.Thread, "join", join),
        _Patch(threading.Thread, "is_alive", is_alive),
        _Patch(cache_class, "start_thread_soon", _start_uncached),
    ]


def _run_in_turns(thread: threading.Thread, run: Callable[[], None], me: Member) -> None:
    try:
        del vars(thread)["run"]
        me.turns.arrive(me)
        GROUP.set(me.group)
        run()
    except BaseException:
        if not (me.group is not None and me.group.is_unwinding):
            raise
    finally:
        me.turns.leave(me)


def _start_uncached(
    _: object, function: Callable[[], object], deliver: Callable[..., object], name: Any = None
) -> None:
    """Start a new thread. One from trio's cache could predate the block, or have been killed."""
    import outcome  # noqa: PLC0415 - it comes with trio

    def work() -> None:
        deliver(outcome.capture(function))

    threading.Thread(target=work, name=name, daemon=True).start()


class _Pools:
    """
    Gives each program threads of its own for each `ThreadPoolExecutor`, as its process would have.

    The threads of an older pool take no turns, and those of a shared one could be killed.
    """

    def __init__(self) -> None:
        self._twins: WeakKeyDictionary[ThreadPoolExecutor, dict[Group | None, ThreadPoolExecutor]]
        self._twins = WeakKeyDictionary()
        self._submit = ThreadPoolExecutor.submit
        self._shutdown = ThreadPoolExecutor.shutdown

    def patches(self) -> list[_Patch]:
        def submit(pool: ThreadPoolExecutor, /, *arguments: Any, **more: Any) -> Any:
            is_own = get_ident() in MEMBERS and not vars(pool).get("_shutdown")
            return self._submit(self._twin(pool) if is_own else pool, *arguments, **more)

        def shutdown(pool: ThreadPoolExecutor, *arguments: Any, **more: Any) -> None:
            self._shutdown(pool, *arguments, **more)
            for group, twin in list(self._twins.get(pool, {}).items()):
                if group is None or not group.is_killed:
                    self._shutdown(twin, *arguments, **more)

        return [
            _Patch(ThreadPoolExecutor, "submit", submit),
            _Patch(ThreadPoolExecutor, "shutdown", shutdown),
        ]

    def _twin(self, pool: ThreadPoolExecutor) -> ThreadPoolExecutor:
        twins = self._twins.setdefault(pool, {})
        if (twin := twins.get(GROUP.get())) is None:
            twin = twins[GROUP.get()] = ThreadPoolExecutor(thread_name_prefix="twin")
            shared = vars(twin).keys() - _POOL_STATE
            vars(twin).update({name: vars(pool)[name] for name in shared})
        return twin

    def close(self) -> None:
        for twins in list(self._twins.values()):
            for group, twin in twins.items():
                self._shutdown(twin, wait=False, cancel_futures=group is not None)


def _pool_of_anyio() -> list[_Patch]:
    """In recent versions of anyio, all event loops share their idle threads."""
    backend = import_module("anyio._backends._asyncio")
    if (real := vars(backend).get("_threadpool")) is None:
        return []

    def new_pool() -> AbstractContextManager[Any]:
        # Its threads end by themselves, once they have been idle for some seconds.
        return nullcontext(type(real)())

    def submit(*arguments: Any, **more: Any) -> Any:
        pool = helpers.process_wide(new_pool) if get_ident() in MEMBERS else real
        return pool.submit(*arguments, **more)

    return [_Patch(backend, "_threadpool", SimpleNamespace(submit=submit))]


# -- event loops, sockets and subprocesses ------------------------------------------------------


def _polls(outside: Outside) -> list[_Patch]:
    def selecting(real: Callable[..., Any]) -> Callable[..., Any]:
        def select_in_turn(selector: Any, timeout: float | None = None) -> Any:
            if (me := MEMBERS.get(get_ident())) is None:
                return real(selector, timeout)
            if outside.peers:
                outside.selectors.add(selector)
            me.is_event_loop = True
            descriptor = selector.fileno() if hasattr(selector, "fileno") else None
            return me.turns.wait(me, partial(real, selector, 0), timeout, descriptor)

        return select_in_turn

    manager = sys.modules["trio._core._run"].TheIOManager
    real_get_events = manager.get_events

    def get_events(self: object, timeout: float) -> Any:
        if (me := MEMBERS.get(get_ident())) is None:
            return real_get_events(self, timeout)
        me.is_event_loop = True
        # Without these private names, each hand-over merely costs more.
        events = getattr(self, "_epoll", None) or getattr(self, "_kqueue", None)
        descriptor = None if events is None else events.fileno()
        try:
            return me.turns.wait(me, partial(real_get_events, self, 0), timeout, descriptor)
        except ProgramEnded:
            # An exception here would abandon trio's tasks, so cancel its main task instead.
            root = trio.lowlevel.current_root_task()
            assert root is not None
            root.child_nurseries[-1].cancel_scope.cancel()
            return []

    real_wait_readable = manager.wait_readable

    async def wait_readable(self: object, end: object) -> None:
        """Trio calls the methods of sockets in C, so only its waits show what it does with them."""
        peer = None
        if isinstance(end, socket.socket) and (me := MEMBERS.get(get_ident())) is not None:
            peer = outside.peers.get(end) if outside.peers else None
            me.turns.has_bytes_in_flight |= _is_internet(end)
        with nullcontext() if peer is None else peer.read_by_trio():
            await real_wait_readable(self, end)

    kinds = dict.fromkeys([selectors.DefaultSelector, selectors.PollSelector])
    return [
        *(_Patch(kind, "select", selecting(kind.select)) for kind in kinds),
        _Patch(manager, "get_events", get_events),
        _Patch(manager, "wait_readable", wait_readable),
    ]


class _Sockets:
    """Makes blocking sockets wait in turns, and tells `Outside` about other processes."""

    def __init__(self, outside: Outside) -> None:
        self._outside = outside
        self._send = socket.socket.send

    def patches(self) -> list[_Patch]:
        bodies: dict[str, Callable[..., Any]] = {
            "__init__": self._create,
            "listen": self._listen,
            "accept": self._accept,
            "connect": self._connect,
            "connect_ex": self._connect,
            "recv": self._read,
            "recv_into": self._read,
            "recvfrom": self._read,
            "send": self._write,
            "sendmsg": self._write,
            "sendall": self._write_all,
        }
        return [_Patch(socket.socket, it, self._method(it, body)) for it, body in bodies.items()]

    def _method(self, name: str, body: Callable[..., Any]) -> Callable[..., Any]:
        real = getattr(socket.socket, name)

        def method(end: socket.socket, *arguments: Any, **more: Any) -> Any:
            if (me := MEMBERS.get(get_ident())) is None:
                return real(end, *arguments, **more)
            return body(me, partial(real, end, **more), end, *arguments)

        return method

    def _create(self, me: Member, real: Any, end: socket.socket, *arguments: Any) -> None:
        real(*arguments)
        holdings.note_socket(me, end)

    def _listen(self, _: Member, real: Any, end: socket.socket, *arguments: Any) -> None:
        real(*arguments)
        self._outside.note_listener(end)

    def _accept(self, me: Member, real: Any, end: socket.socket) -> Any:
        _await_ready(me, end, select.POLLIN)
        return real()

    def _connect(self, me: Member, real: Any, end: socket.socket, address: Any) -> Any:
        self._outside.note_dial(end, address)
        me.turns.has_bytes_in_flight |= isinstance(address, tuple)
        return real(address)

    def _read(self, me: Member, real: Any, end: socket.socket, *arguments: Any) -> Any:
        peers = self._outside.peers
        if not peers or (peer := peers.get(end)) is None:
            _await_ready(me, end, select.POLLIN)
            return real(*arguments)
        peer.is_read = True
        try:
            _await_ready(me, end, select.POLLIN)
        finally:
            peer.is_read = False
        result = real(*arguments)
        peer.note_answer()
        return result

    def _write(self, me: Member, real: Any, end: socket.socket, *arguments: Any) -> Any:
        holdings.note_write(me, end)
        peers = self._outside.peers
        if peers and (peer := peers.get(end)) is not None:
            peer.note_request()
            return real(*arguments)
        if _is_internet(end):
            me.turns.has_bytes_in_flight = True
            # Otherwise the kernel may hold back the bytes for 40 ms of real time.
            with suppress(OSError):
                end.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        _await_ready(me, end, select.POLLOUT)
        return real(*arguments)

    def _write_all(
        self, me: Member, real: Any, end: socket.socket, data: Any, flags: int = 0
    ) -> None:
        if end in self._outside.peers:
            self._write(me, real, end, data, flags)
            return
        # The reader needs turns to make room for the rest.
        rest = memoryview(data).cast("B")
        send = partial(self._send, end)
        while rest:
            rest = rest[self._write(me, send, end, rest, flags | socket.MSG_DONTWAIT) :]


def _is_internet(end: socket.socket) -> bool:
    # The class in C has the family as a number, and the conversion to an enum is slow.
    return super(socket.socket, end).family != socket.AF_UNIX


def _await_ready(me: Member, end: socket.socket, event: int) -> None:
    """If *end* is a blocking socket, wait until a call would not block. Raises TimeoutError."""
    timeout_s = end.gettimeout()
    if timeout_s == 0 or end.fileno() < 0:
        return
    poll = select.poll()
    poll.register(end, event)
    if not me.turns.wait(me, partial(poll.poll, 0), timeout_s):
        raise TimeoutError("timed out")


def _subprocesses(outside: Outside) -> list[_Patch]:
    real = subprocess.Popen.__init__
    real_start = BaseProcess.start
    real_submit = ProcessPoolExecutor.submit

    def spawn(child: Any, *arguments: Any, **more: Any) -> None:
        real(child, *arguments, **more)
        if (me := MEMBERS.get(get_ident())) is not None:
            outside.note_child(child, me.group)

    def start(process: BaseProcess) -> None:
        real_start(process)
        if (me := MEMBERS.get(get_ident())) is not None:
            outside.processes[process] = me.group

    def submit(pool: ProcessPoolExecutor, /, *arguments: Any, **more: Any) -> Any:
        future = real_submit(pool, *arguments, **more)
        if (me := MEMBERS.get(get_ident())) is not None:
            outside.futures[future] = me.group
            future.add_done_callback(lambda done: outside.futures.pop(done, None))
        return future

    return [
        _Patch(subprocess.Popen, "__init__", spawn),
        _Patch(BaseProcess, "start", start),
        _Patch(ProcessPoolExecutor, "submit", submit),
    ]


# -- the block ----------------------------------------------------------------------------------


@contextmanager
def virtual_time(seed: int, *, is_from_now: bool = False) -> Iterator[Turns]:
    """
    Run the block, and the threads that it starts, in virtual time.

    The clocks begin at fixed times, so that a seed repeats a run, unless *is_from_now*.

    Raises:
        Precondition: Another block is running, or a package is missing or too new.
    """
    time_machine = _time_machine()
    _require_private_names()
    # The first call in a process runs git. Make that call before the block, or the first block
    # would take longer than later ones.
    free_models()
    if not _one_at_a_time.acquire(False):
        raise Precondition(
            "this process already runs in virtual time",
            hint="end the other block first, or give each simulation a process of its own",
        )
    with ExitStack() as stack:
        stack.callback(_one_at_a_time.release)
        outside = Outside()
        pools = _Pools()
        patches = [
            *_threads(),
            *pools.patches(),
            *_pool_of_anyio(),
            *_polls(outside),
            *_chance(seed),
        ]
        patches += [*_Sockets(outside).patches(), *_subprocesses(outside)]
        # After a minute, a node would import all its code, in case an upgrade removes the files.
        # Skip that, since it takes seconds.
        patches.append(_Patch(server, "LOAD_S", math.inf))
        # A node starts a thread only for prices that are new to the process.
        patches.append(_Patch(prices, "_looked_up", set()))
        stack.callback(_rebind, [(new, old) for old, new in _replacements()])
        _rebind(_replacements())
        for owner, name, value in patches:
            stack.enter_context(patch.object(owner, name, value))
        stack.callback(random.setstate, random.getstate())
        random.seed(seed)
        stack.callback(holdings.forget)
        free = partial(holdings.free, outside)
        turns = Turns(seed, outside.awaited, free, is_from_now=is_from_now)
        stack.callback(turns.close)
        # This changes the functions in C, so it also reaches `datetime.now` and imported names.
        traveller = stack.enter_context(_wall_clock).enter_context(
            time_machine.travel(0, tick=False)
        )
        traveller.time_ns = turns.wall_ns
        if time.time_ns() != turns.wall_ns():
            raise _too_new("time_machine", "Traveller.time_ns")
        _thread.start_new_thread(watch, (turns,))
        stack.callback(_unwind, turns, pools)
        yield turns


def _unwind(turns: Turns, pools: _Pools) -> None:
    """End the threads of killed programs, whose locks and descriptors would outlast the block."""
    disabled = logging.root.manager.disable
    logging.disable()
    try:
        pools.close()
        turns.closing.close()
        members = turns.thaw()
        me = MEMBERS.get(get_ident())
        for _ in range(_UNWINDINGS_MAX):
            if me is None or turns.wait(me, turns.have_programs_left, _UNWINDING_S):
                break
            # An event loop that is interrupted a second time abandons its tasks.
            turns.interrupt([it for it in members if not it.is_event_loop])
    finally:
        logging.disable(disabled)
        # At its exit, Python would wait for the remaining threads of every pool.
        pooled = vars(sys.modules["concurrent.futures.thread"])["_threads_queues"]
        for thread, member in list(_members_by_thread.items()):
            if member.group is not None:
                pooled.pop(thread, None)


def _time_machine() -> Any:
    try:
        import time_machine  # noqa: PLC0415 - an extra
    except ImportError:
        raise Precondition(
            "virtual time needs the package time-machine",
            hint="install it: pip install time-machine",
        ) from None
    return time_machine


def _require_private_names() -> None:
    for module, paths in PRIVATE_NAMES.items():
        for path in paths:
            try:
                attrgetter(path)(sys.modules[module])
            except KeyError, AttributeError:
                raise _too_new(module, path) from None
    if not vars(ThreadPoolExecutor(1)).keys() >= {*_POOL_STATE, "_shutdown"}:
        raise _too_new("concurrent.futures", f"ThreadPoolExecutor.{_POOL_STATE[0]}")


def _too_new(module: str, name: str) -> Precondition:
    package = module.partition(".")[0]
    if package in sys.stdlib_module_names:
        software = f"Python {platform.python_version()}"
    else:
        software = f"{package} {metadata.version(package)}"
    return Precondition(
        f"virtual time does not work with {software}, which lacks {module}.{name}",
        hint=f"upgrade worknode-mesh, use a version before {software}, or leave out `virtual=True`",
    )
