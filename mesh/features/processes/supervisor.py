"""
The process supervisor, which starts, monitors and restarts this node's processes.

A clean shutdown stops them. At startup, the processes that should be running are reattached if they
survived a killed node, and are otherwise started again.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from typing import Final

import trio

from crdt.classes import define, field, frozen
from mesh.core.backoff import Backoff
from mesh.core.effects import Log
from mesh.core.errors import BackPressure, Conflict, MeshError, NotFound, Precondition
from mesh.features.processes.spec import ACTIVE, FOLDER, Health, ProcessSpec, State, remove, write
from mesh.node.node import Node
from mesh.observe.processes import Usage, identity, is_running, usage
lazy from mesh.features.processes import launch
lazy from mesh.features.processes.record import writes

#: Maximum number of processes that a node tracks, running or not.
PROCESSES_MAX: Final = 256
#: How often each process is checked for liveness and resource use.
POLL_S: Final = 1.0
#: Maximum consecutive restarts after failures, and the first delay, which then doubles.
RESTARTS_MAX: Final = 5
RESTART_S: Final = 1.0
#: A process that has run this long did not fail at startup. An estimate.
STABLE_S: Final = 60.0
#: Consecutive failed health probes after which a process has failed.
FAILED_PROBES_MAX: Final = 3
#: How long a listing waits for processes that are being started.
START_WAIT_S_MAX: Final = 5.0
#: The timeout of one probe.
PROBE_TIMEOUT_S: Final = 5.0
_PROBE_HOST: Final = "127.0.0.1"
_LINE_BYTES_MAX: Final = 4_096


@frozen
class _Exit:
    """How a process ended. One that exceeded its time limit is not restarted."""

    code: int | None = None
    reason: str = ""
    is_final: bool = False

    @property
    def is_success(self) -> bool:
        return self.code == 0 and not self.reason


@define(eq=False)
class SupervisedProcess:
    """One supervised process."""

    spec: ProcessSpec
    state: State
    usage: Usage | None = None
    #: The result of the last health probe; None if it has no probe.
    is_healthy: bool | None = None
    child: trio.Process | None = None
    scope: trio.CancelScope = field(factory=trio.CancelScope)
    #: Set when the first start attempt has finished, or when none will be made.
    started: trio.Event = field(factory=trio.Event)
    #: Set when the process and its descendants have ended and will not be restarted.
    finished: trio.Event = field(factory=trio.Event)


@define(eq=False)
class ProcessSupervisor:
    """The process supervisor of a running node."""

    node: Node
    nursery: trio.Nursery
    #: Returns the absolute paths of allowed programs; called each time, since the setting can
    #: change.
    allowed: Callable[[], Sequence[str]]
    #: Returns the user that programs run as; empty for the node's own.
    user: Callable[[], str] = str
    processes: dict[str, SupervisedProcess] = field(factory=dict)
    #: Processes whose current state is not yet published.
    _unpublished: set[str] = field(factory=set)
    _publish_lock: trio.Lock = field(factory=trio.Lock)

    # -- requests -------------------------------------------------------------------------------

    def begin(self, spec: ProcessSpec, state: State) -> SupervisedProcess:
        """
        Supervise a process, and start it unless *state* has a running one.

        Raises:
            Conflict: A process of that name is active.
            BackPressure: There are too many processes.
            Precondition: The program is not allowed on this node.
        """
        existing = self.processes.get(spec.name)
        if existing is not None and not existing.finished.is_set():
            raise Conflict(
                f"a process named {spec.name} is already running",
                hint="stop it with `mesh stop`, or choose another name",
            )
        if state.process is None:
            self.require_allowed(spec.command[0] if spec.command else "")
        if existing is None and len(self.processes) >= PROCESSES_MAX:
            self._forget_oldest()
        supervised = self.processes[spec.name] = SupervisedProcess(spec, state)
        self.nursery.start_soon(self._supervise, supervised)
        return supervised

    def require_allowed(self, program: str) -> None:
        """Raise Precondition if *program*, an absolute path, is not allowed on this node."""
        if program not in self.allowed():
            raise Precondition(
                f"{program or 'nothing'} is not on the list of programs that this node may start",
                hint="to allow it: mesh config set programs PATH…",
            )

    def _forget_oldest(self) -> None:
        finished = [
            supervised for supervised in self.processes.values() if supervised.finished.is_set()
        ]
        if not finished:
            raise BackPressure(
                f"{PROCESSES_MAX} processes are already running", hint="stop one with `mesh stop`"
            )
        name = min(finished, key=lambda supervised: supervised.state.ended_ms).spec.name
        del self.processes[name]
        remove(self.node.home.path / FOLDER, name)

    def remember(self, spec: ProcessSpec, state: State) -> None:
        """Add a stopped process to the supervisor's list, so that a user can restart it later."""
        supervised = self.processes[spec.name] = SupervisedProcess(spec, state)
        supervised.started.set()
        supervised.finished.set()
        self._record_change(supervised)

    def find(self, name: str) -> SupervisedProcess:
        """Return the process of this name. Raises NotFound."""
        if name not in self.processes:
            raise NotFound(
                f"no process {name!r:.80} on this node",
                hint="list the processes: mesh ps --all; to stop this node: mesh down; a task: "
                "mesh cancel TASK",
            )
        return self.processes[name]

    async def launched(self) -> dict[str, SupervisedProcess]:
        """Return all processes by name, after waiting for those that are still being started."""
        with trio.move_on_after(START_WAIT_S_MAX):
            for supervised in list(self.processes.values()):
                await supervised.started.wait()
        return self.processes

    async def stop(self, supervised: SupervisedProcess) -> None:
        """Stop an OS process without restarting it, and wait until it and its descendants exit."""
        supervised.state.is_wanted = False
        supervised.scope.cancel()
        await supervised.finished.wait()

    # -- one process ----------------------------------------------------------------------------

    async def _supervise(self, supervised: SupervisedProcess) -> None:
        try:
            with supervised.scope:
                await self._run(supervised)
        finally:
            with trio.CancelScope(shield=True):
                await self._close(supervised)

    async def _close(self, supervised: SupervisedProcess) -> None:
        """Clean up after a process has exited or was stopped, or when the node shuts down."""
        spec = supervised.spec
        state = supervised.state
        if state.status in ACTIVE and (spec.is_ours or not state.is_wanted):
            state.status = "stopping"
            self._record_change(supervised)
            state.code = await self._end(supervised)
            state.status = "stopped"
            state.reason = "the node has stopped" if state.is_wanted else ""
        self._record_change(supervised)
        supervised.started.set()
        supervised.finished.set()

    async def _run(self, supervised: SupervisedProcess) -> None:
        """Run the process under its restart policy; return when it is not to be restarted."""
        spec = supervised.spec
        state = supervised.state
        backoff = Backoff()
        while True:
            started_s = trio.current_time()
            exit_ = await self._run_once(supervised)
            state.code, state.reason = exit_.code, exit_.reason
            if trio.current_time() - started_s >= STABLE_S:
                backoff.reset()
            is_over = exit_.is_final or not spec.is_ours or backoff.tries >= RESTARTS_MAX
            if (
                is_over
                or spec.restart == "never"
                or (exit_.is_success and spec.restart != "always")
            ):
                break
            state.status = "starting"
            self._record_change(supervised)
            supervised.started.set()
            await trio.sleep(backoff.pause(trio.current_time(), RESTART_S, math.inf))
            state.restarts += 1
        state.is_wanted = False
        state.status = "stopped" if exit_.is_success or not spec.is_ours else "failed"
        if state.status == "failed":
            fields = (("name", spec.name), ("code", state.code), ("reason", state.reason))
            self.node.log(Log("error", "process.failed", fields))

    async def _run_once(self, supervised: SupervisedProcess) -> _Exit:
        """Start the process unless it is already running, and monitor it until it has ended."""
        state = supervised.state
        if state.process is None:
            state.started_ms = self.node.now().wall_ms
            state.ended_ms = 0
            # Save first, so that after a crash an unrecorded process can be found by its marker.
            self._save(supervised)
            try:
                supervised.child = await launch.start(self.node, supervised.spec, self.user())
            except (OSError, MeshError) as error:
                # On a restart, the program may be missing only briefly, during an upgrade.
                is_final = not state.restarts
                return _Exit(reason=f"could not be started: {error}", is_final=is_final)
            state.process = identity(supervised.child.pid)
        state.status = "running"
        self._record_change(supervised)
        supervised.started.set()
        exit_ = await self._watch(supervised)
        code = await self._end(supervised)
        return _Exit(code if exit_.code is None else exit_.code, exit_.reason, exit_.is_final)

    async def _watch(self, supervised: SupervisedProcess) -> _Exit:
        """Return when the process has exited or must be stopped."""
        spec = supervised.spec
        process = supervised.state.process
        failed_probes = 0
        assert process is not None, "it was started"
        probed_s = trio.current_time()
        while True:
            with trio.move_on_after(POLL_S):
                if supervised.child is None:
                    await trio.sleep_forever()
                code = await supervised.child.wait()
                return _Exit(code, "" if code >= 0 else f"ended by signal {-code}")
            if supervised.child is None and not is_running(process):
                return _Exit(reason="it has ended with an unknown exit code")
            supervised.usage = await trio.to_thread.run_sync(usage, process.pid)
            log = launch.log_of(self.node, spec.name)
            await trio.to_thread.run_sync(launch.truncate_log, log)
            if (exceeded := self._exceeded_limit(supervised)) is not None:
                return exceeded
            health = spec.health
            if health is not None and trio.current_time() - probed_s >= health.every_s:
                probed_s = trio.current_time()
                supervised.is_healthy = await _is_healthy(health)
                failed_probes = 0 if supervised.is_healthy else failed_probes + 1
                if failed_probes >= FAILED_PROBES_MAX:
                    return _Exit(reason=f"it failed {failed_probes} health checks in a row")

    def _exceeded_limit(self, supervised: SupervisedProcess) -> _Exit | None:
        """Return the reason to stop a process that is over its time, CPU or memory limit."""
        spec = supervised.spec
        used = supervised.usage
        ran_s = (self.node.now().wall_ms - supervised.state.started_ms) / 1000
        if spec.time_s is not None and ran_s > spec.time_s:
            return _Exit(reason=f"it ran longer than {spec.time_s:g} s", is_final=True)
        if used is None:
            return None
        if spec.cpu_s is not None and used.cpu_s > spec.cpu_s:
            return _Exit(reason=f"it used more than {spec.cpu_s:g} s of CPU time", is_final=True)
        if spec.memory_bytes is not None and used.memory_bytes > spec.memory_bytes:
            return _Exit(reason=f"it used more than {spec.memory_bytes >> 20} MiB of memory")
        return None

    async def _end(self, supervised: SupervisedProcess) -> int | None:
        """Stop an OS process and its descendants; return its exit code if we are its parent."""
        state = supervised.state
        code = None
        if state.process is not None:
            await launch.terminate(self.node, supervised.spec, state.process)
        if supervised.child is not None:
            code = await supervised.child.wait()
        supervised.child = None
        supervised.usage = None
        supervised.is_healthy = None
        state.process, state.ended_ms = None, self.node.now().wall_ms
        return code

    # -- persistence ----------------------------------------------------------------------------

    def _save(self, supervised: SupervisedProcess) -> None:
        try:
            write(self.node.home.path / FOLDER, supervised.spec, supervised.state)
        except OSError as error:
            # The process keeps running; only the node's next start will have stale information.
            fields = (("name", supervised.spec.name), ("error", str(error)))
            self.node.log(Log("error", "process.not_saved", fields))

    def _record_change(self, supervised: SupervisedProcess) -> None:
        self._save(supervised)
        self._unpublished.add(supervised.spec.name)

    async def publish(self) -> None:
        """Write changed process states to the replicated data. Failed writes are retried later."""
        async with self._publish_lock:
            for name in sorted(self._unpublished):
                supervised = self.processes.get(name)
                self._unpublished.discard(name)
                if supervised is None:
                    continue
                try:
                    await self.node.settled()
                    if updates := writes(self.node.replica, supervised.spec, supervised.state):
                        await self.node.submit(updates)
                except MeshError as error:
                    self._unpublished.add(name)
                    fields = (("name", name), ("error", error.message))
                    self.node.log(Log("warning", "process.not_told", fields))


async def _is_healthy(health: Health) -> bool:
    """Whether the port accepts a connection and, if a path is set, returns an HTTP success."""
    with trio.move_on_after(PROBE_TIMEOUT_S):
        try:
            async with await trio.open_tcp_stream(_PROBE_HOST, health.port) as stream:
                return not health.path or await _returns_success(stream, health.path)
        except OSError, trio.BrokenResourceError, ValueError:
            return False
    return False


async def _returns_success(stream: trio.SocketStream, path: str) -> bool:
    # Only the status line is needed, so avoid importing an HTTP client.
    await stream.send_all(f"GET {path} HTTP/1.0\r\nHost: {_PROBE_HOST}\r\n\r\n".encode())
    data = b""
    while b"\n" not in data and len(data) < _LINE_BYTES_MAX:
        more = await stream.receive_some(_LINE_BYTES_MAX)
        if not more:
            break
        data += more
    status_line = data.split(b" ", 2)
    return (
        status_line[0].startswith(b"HTTP/")
        and len(status_line) > 1
        and 200 <= int(status_line[1]) < 400
    )
