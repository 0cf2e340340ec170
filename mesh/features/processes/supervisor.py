"""
Looks after the processes of this node: starts them, watches them, and starts them again.

What is wanted outlives the node: at a start the processes of the last run are found again, if the
node was killed, or are started anew. An orderly stop of the node ends them.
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

#: Processes of one node that are remembered, running or not.
PROCESSES_MAX: Final = 256
#: How often each is looked at: whether it lives, and what it takes.
LOOK_S: Final = 1.0
#: Starts in a row after failures, and the pause before the first of them; it doubles.
RESTARTS_MAX: Final = 5
RESTART_S: Final = 1.0
#: Whoever has run so long has not failed at its start. A guess.
STEADY_S: Final = 60.0
#: Times in a row that a process may not answer before it counts as failed.
UNANSWERED_MAX: Final = 3
#: How long a look at the processes waits for those that are being started.
BEGIN_S_MAX: Final = 5.0


@frozen
class _Ending:
    """How a process has ended; whoever has used up his time is not started again."""

    code: int | None = None
    reason: str = ""
    is_final: bool = False

    @property
    def is_good(self) -> bool:
        return self.code == 0 and not self.reason


@define(eq=False)
class Kept:
    """One process that is looked after."""

    plan: Plan
    state: State
    usage: Usage | None = None
    #: Whether it has answered when it was asked last; None if it is not asked.
    is_healthy: bool | None = None
    child: trio.Process | None = None
    scope: trio.CancelScope = field(factory=trio.CancelScope)
    #: Set when the first try to start it is over, or none will be made.
    begun: trio.Event = field(factory=trio.Event)
    #: Set when nothing of it runs, and nothing will be started.
    over: trio.Event = field(factory=trio.Event)


@define(eq=False)
class Keeper:
    """The processes of one running node."""

    node: Node
    nursery: trio.Nursery
    #: Whole paths of what may be started; asked for each time, so that it may change.
    allowed: Callable[[], Sequence[str]]
    kept: dict[str, Kept] = field(factory=dict)
    #: Whose state the mesh does not know yet.
    _untold: set[str] = field(factory=set)
    _telling: trio.Lock = field(factory=trio.Lock)

    # -- what is asked for ----------------------------------------------------------------------

    def begin(self, plan: Plan, state: State) -> Kept:
        """
        Look after one more, and start it if *state* knows no process.

        Raises:
            Conflict: One of that name is there.
            BackPressure: There are too many.
            Precondition: It may not be started here.
        """
        known = self.kept.get(plan.name)
        if known is not None and not known.over.is_set():
            raise Conflict(f"{plan.name} runs already", hint="mesh stop it, or choose another name")
        if state.process is None:
            self.refuse(plan.command[0] if plan.command else "")
        if known is None and len(self.kept) >= PROCESSES_MAX:
            self._forget_oldest()
        found = self.kept[plan.name] = Kept(plan, state)
        self.nursery.start_soon(self._look_after, found)
        return found

    def refuse(self, program: str) -> None:
        """Raises Precondition if *program*, a whole path, may not be started here."""
        if program not in self.allowed():
            raise Precondition(
                f"{program or 'nothing'} is not on the list of what may be started here",
                hint="if it shall be, add it: mesh config set programs PATH…",
            )

    def _forget_oldest(self) -> None:
        over = [kept for kept in self.kept.values() if kept.over.is_set()]
        if not over:
            raise BackPressure(f"{PROCESSES_MAX} processes run already", hint="mesh stop one")
        name = min(over, key=lambda kept: kept.state.ended_ms).plan.name
        del self.kept[name]
        remove(self.node.home.path / FOLDER, name)

    def remember(self, plan: Plan, state: State) -> None:
        """One that does not run, and may be started again."""
        found = self.kept[plan.name] = Kept(plan, state)
        found.begun.set()
        found.over.set()
        self._note(found)

    def find(self, name: str) -> Kept:
        """The process of this name. Raises NotFound."""
        if name not in self.kept:
            raise NotFound(f"no process {name!r:.80} at this node", hint="mesh ps --all")
        return self.kept[name]

    async def launched(self) -> dict[str, Kept]:
        """All by name, once those that are being started run: the node answers before they do."""
        with trio.move_on_after(BEGIN_S_MAX):
            for kept in list(self.kept.values()):
                await kept.begun.wait()
        return self.kept

    async def stop(self, kept: Kept) -> None:
        """End it, for good; returns when nothing of it runs."""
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
        """Whoever has not ended by himself was told to, or the node stops."""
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
        """Keep it running as its plan says; returns when it is not to run again."""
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
        """Start it, unless it was found running, and watch it until nothing of it runs."""
        state = kept.state
        if state.process is None:
            state.started_ms, state.ended_ms = self.node.now().wall_ms, 0
            # Before there is a process: what nobody has noted is found by its mark.
            self._save(kept)
            try:
                kept.child = await launch.start(self.node, kept.plan)
            except (OSError, MeshError) as error:
                # Later its program may be missing for a moment, while it is upgraded.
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
        """Return when it has ended, or must."""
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
                return _Ending(reason="it has ended, and nobody saw how")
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
                    return _Ending(reason=f"it did not answer {unanswered} times in a row")

    def _reached(self, kept: Kept) -> _Ending | None:
        """The limit that it has reached, if any."""
        plan, taken = kept.plan, kept.usage
        ran_s = (self.node.now().wall_ms - kept.state.started_ms) / 1000
        if plan.time_s is not None and ran_s > plan.time_s:
            return _Ending(reason=f"it ran longer than {plan.time_s:g} s", is_final=True)
        if taken is None:
            return None
        if plan.cpu_s is not None and taken.cpu_s > plan.cpu_s:
            return _Ending(reason=f"it took more than {plan.cpu_s:g} s of cpu", is_final=True)
        if plan.memory_bytes is not None and taken.memory_bytes > plan.memory_bytes:
            return _Ending(reason=f"it took more than {plan.memory_bytes >> 20} MiB of memory")
        return None

    async def _end(self, kept: Kept) -> int | None:
        """See that nothing of it runs any more; its exit code, if it was our child."""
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
            # It runs all the same; only the next start of the node will not know all of it.
            fields = (("name", kept.plan.name), ("error", str(error)))
            self.node.log(Log("error", "process.not_saved", fields))

    def _note(self, kept: Kept) -> None:
        self._save(kept)
        self._untold.add(kept.plan.name)

    async def tell(self) -> None:
        """Write into the mesh what has changed. What it refuses is tried again."""
        async with self._telling:
            for name in sorted(self._untold):
                kept = self.kept.get(name)
                self._untold.discard(name)
                if kept is None:
                    continue
                try:
                    await self.node.settled()
                    if found := writes(self.node.replica, kept.plan, kept.state):
                        await self.node.submit(found)
                except MeshError as error:
                    self._untold.add(name)
                    fields = (("name", name), ("error", error.message))
                    self.node.log(Log("warning", "process.not_told", fields))
