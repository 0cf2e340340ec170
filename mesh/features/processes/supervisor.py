"""
The process supervisor, which starts, monitors and restarts this node's processes.

A clean shutdown stops them. At startup, the processes that should be running are reattached if they
survived a killed node, and are otherwise started again.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

import trio

from crdt.classes import define, field, frozen
from mesh.core.effects import Log
from mesh.core.errors import BackPressure, Conflict, MeshError, NotFound, Precondition
from mesh.features.processes import launch
from mesh.features.processes.probe import answers
from mesh.features.processes.record import writes
from mesh.features.processes.spec import FOLDER, THERE, Plan, State, remove, write
from mesh.node.node import Node
from mesh.observe.processes import Usage, identity, lives, usage

#: Maximum number of processes that a node tracks, running or not.
PROCESSES_MAX: Final = 256
#: How often each process is checked for liveness and resource use.
LOOK_S: Final = 1.0
#: Maximum consecutive restarts after failures, and the first delay, which then doubles.
RESTARTS_MAX: Final = 5
RESTART_S: Final = 1.0
#: A process that has run this long did not fail at startup. An estimate.
STEADY_S: Final = 60.0
#: Consecutive failed health probes after which a process has failed.
UNANSWERED_MAX: Final = 3
#: How long a listing waits for processes that are being started.
BEGIN_S_MAX: Final = 5.0


@frozen
class _Ending:
    """How a process ended. One that exceeded its time limit is not restarted."""

    code: int | None = None
    reason: str = ""
    is_final: bool = False

    @property
    def is_good(self) -> bool:
        return self.code == 0 and not self.reason


@define(eq=False)
class Kept:
    """One supervised process."""

    plan: Plan
    state: State
    usage: Usage | None = None
    #: The result of the last health probe; None if it has no probe.
    is_healthy: bool | None = None
    child: trio.Process | None = None
    scope: trio.CancelScope = field(factory=trio.CancelScope)
    #: Set when the first start attempt has finished, or when none will be made.
    begun: trio.Event = field(factory=trio.Event)
    #: Set when the process and its descendants have ended and will not be restarted.
    over: trio.Event = field(factory=trio.Event)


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
    kept: dict[str, Kept] = field(factory=dict)
    #: Processes whose current state is not yet published.
    _unpublished: set[str] = field(factory=set)
    _telling: trio.Lock = field(factory=trio.Lock)

    # -- what is asked for ----------------------------------------------------------------------

    def begin(self, plan: Plan, state: State) -> Kept:
        """
        Supervise a process, and start it unless *state* has a running one.

        Raises:
            Conflict: A process of that name is active.
            BackPressure: There are too many processes.
            Precondition: The program is not allowed on this node.
        """
        known = self.kept.get(plan.name)
        if known is not None and not known.over.is_set():
            raise Conflict(
                f"{plan.name} is already running",
                hint="stop it with `mesh stop`, or choose another name",
            )
        if state.process is None:
            self.refuse(plan.command[0] if plan.command else "")
        if known is None and len(self.kept) >= PROCESSES_MAX:
            self._forget_oldest()
        found = self.kept[plan.name] = Kept(plan, state)
        self.nursery.start_soon(self._look_after, found)
        return found

    def refuse(self, program: str) -> None:
        """Raise Precondition if *program*, an absolute path, is not allowed on this node."""
        if program not in self.allowed():
            raise Precondition(
                f"{program or 'nothing'} is not on the list of programs that this node may start",
                hint="to allow it: mesh config set programs PATH…",
            )

    def _forget_oldest(self) -> None:
        over = [kept for kept in self.kept.values() if kept.over.is_set()]
        if not over:
            raise BackPressure(
                f"{PROCESSES_MAX} processes are already running", hint="stop one with `mesh stop`"
            )
        name = min(over, key=lambda kept: kept.state.ended_ms).plan.name
        del self.kept[name]
        remove(self.node.home.path / FOLDER, name)

    def remember(self, plan: Plan, state: State) -> None:
        """Track a stopped process, so that it can be restarted."""
        found = self.kept[plan.name] = Kept(plan, state)
        found.begun.set()
        found.over.set()
        self._note(found)

    def find(self, name: str) -> Kept:
        """Return the process of this name. Raises NotFound."""
        if name not in self.kept:
            raise NotFound(
                f"no process {name!r:.80} on this node", hint="list the processes: mesh ps --all"
            )
        return self.kept[name]

    async def launched(self) -> dict[str, Kept]:
        """Return all processes by name, after waiting for those that are still being started."""
        with trio.move_on_after(BEGIN_S_MAX):
            for kept in list(self.kept.values()):
                await kept.begun.wait()
        return self.kept

    async def stop(self, kept: Kept) -> None:
        """Stop a process permanently, and wait until it and its descendants have ended."""
        kept.state.is_wanted = False
        kept.scope.cancel()
        await kept.over.wait()

    # -- one process ----------------------------------------------------------------------------

    async def _look_after(self, kept: Kept) -> None:
        try:
            with kept.scope:
                await self._run(kept)
        finally:
            with trio.CancelScope(shield=True):
                await self._close(kept)

    async def _close(self, kept: Kept) -> None:
        """Clean up after a process has exited or was stopped, or when the node shuts down."""
        plan, state = kept.plan, kept.state
        if state.status in THERE and (plan.is_ours or not state.is_wanted):
            state.status = "stopping"
            self._note(kept)
            state.code = await self._end(kept)
            state.status = "stopped"
            state.reason = "the node has stopped" if state.is_wanted else ""
        self._note(kept)
        kept.begun.set()
        kept.over.set()

    async def _run(self, kept: Kept) -> None:
        """Run the process under its restart policy; return when it is not to be restarted."""
        plan, state, failures = kept.plan, kept.state, 0
        while True:
            began_s = trio.current_time()
            ending = await self._once(kept)
            state.code, state.reason = ending.code, ending.reason
            if trio.current_time() - began_s >= STEADY_S:
                failures = 0
            is_over = ending.is_final or not plan.is_ours or failures >= RESTARTS_MAX
            if is_over or plan.restart == "never" or (ending.is_good and plan.restart != "always"):
                break
            state.status = "starting"
            self._note(kept)
            kept.begun.set()
            await trio.sleep(RESTART_S * 2**failures)
            failures += 1
            state.restarts += 1
        state.is_wanted = False
        state.status = "stopped" if ending.is_good or not plan.is_ours else "failed"
        if state.status == "failed":
            fields = (("name", plan.name), ("code", state.code), ("reason", state.reason))
            self.node.log(Log("error", "process.failed", fields))

    async def _once(self, kept: Kept) -> _Ending:
        """Start the process unless it is already running, and monitor it until it has ended."""
        state = kept.state
        if state.process is None:
            state.started_ms, state.ended_ms = self.node.now().wall_ms, 0
            # Save first, so that after a crash an unrecorded process can be found by its marker.
            self._save(kept)
            try:
                kept.child = await launch.start(self.node, kept.plan, self.user())
            except (OSError, MeshError) as error:
                # On a restart, the program may be missing only briefly, during an upgrade.
                is_final = not state.restarts
                return _Ending(reason=f"could not be started: {error}", is_final=is_final)
            state.process = identity(kept.child.pid)
        state.status = "running"
        self._note(kept)
        kept.begun.set()
        ending = await self._watch(kept)
        code = await self._end(kept)
        return _Ending(code if ending.code is None else ending.code, ending.reason, ending.is_final)

    async def _watch(self, kept: Kept) -> _Ending:
        """Return when the process has exited or must be stopped."""
        plan, process, unanswered = kept.plan, kept.state.process, 0
        assert process is not None, "it was started"
        asked_s = trio.current_time()
        while True:
            with trio.move_on_after(LOOK_S):
                if kept.child is None:
                    await trio.sleep_forever()
                code = await kept.child.wait()
                return _Ending(code, "" if code >= 0 else f"ended by signal {-code}")
            if kept.child is None and not lives(process):
                return _Ending(reason="it has ended with an unknown exit code")
            kept.usage = await trio.to_thread.run_sync(usage, process.pid)
            log = launch.log_of(self.node, plan.name)
            await trio.to_thread.run_sync(launch.cut_log, log)
            if (reached := self._reached(kept)) is not None:
                return reached
            health = plan.health
            if health is not None and trio.current_time() - asked_s >= health.every_s:
                asked_s = trio.current_time()
                kept.is_healthy = await answers(health)
                unanswered = 0 if kept.is_healthy else unanswered + 1
                if unanswered >= UNANSWERED_MAX:
                    return _Ending(reason=f"it failed {unanswered} health checks in a row")

    def _reached(self, kept: Kept) -> _Ending | None:
        """Return the resource limit that the process has exceeded, if any."""
        plan, taken = kept.plan, kept.usage
        ran_s = (self.node.now().wall_ms - kept.state.started_ms) / 1000
        if plan.time_s is not None and ran_s > plan.time_s:
            return _Ending(reason=f"it ran longer than {plan.time_s:g} s", is_final=True)
        if taken is None:
            return None
        if plan.cpu_s is not None and taken.cpu_s > plan.cpu_s:
            return _Ending(reason=f"it used more than {plan.cpu_s:g} s of CPU time", is_final=True)
        if plan.memory_bytes is not None and taken.memory_bytes > plan.memory_bytes:
            return _Ending(reason=f"it used more than {plan.memory_bytes >> 20} MiB of memory")
        return None

    async def _end(self, kept: Kept) -> int | None:
        """Stop the process and its descendants; return its exit code if it was our child."""
        state, code = kept.state, None
        if state.process is not None:
            await launch.end(self.node, kept.plan, state.process)
        if kept.child is not None:
            code = await kept.child.wait()
        kept.child, kept.usage, kept.is_healthy = None, None, None
        state.process, state.ended_ms = None, self.node.now().wall_ms
        return code

    # -- what is noted --------------------------------------------------------------------------

    def _save(self, kept: Kept) -> None:
        try:
            write(self.node.home.path / FOLDER, kept.plan, kept.state)
        except OSError as error:
            # The process keeps running; only the node's next start will have stale information.
            fields = (("name", kept.plan.name), ("error", str(error)))
            self.node.log(Log("error", "process.not_saved", fields))

    def _note(self, kept: Kept) -> None:
        self._save(kept)
        self._unpublished.add(kept.plan.name)

    async def tell(self) -> None:
        """Publish changed process states to the mesh. Refused writes are retried later."""
        async with self._telling:
            for name in sorted(self._unpublished):
                kept = self.kept.get(name)
                self._unpublished.discard(name)
                if kept is None:
                    continue
                try:
                    await self.node.settled()
                    if found := writes(self.node.replica, kept.plan, kept.state):
                        await self.node.submit(found)
                except MeshError as error:
                    self._unpublished.add(name)
                    fields = (("name", name), ("error", error.message))
                    self.node.log(Log("warning", "process.not_told", fields))
