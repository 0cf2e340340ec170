"""A task that would spend the night, and the machine on which a stopped task goes on."""

from __future__ import annotations

import math
from collections import Counter
from contextlib import nullcontext, suppress
from random import Random

import trio

from mesh.core.errors import MeshError
from mesh.core.limits import BEAT_MS

#: The first request already makes the task costly.
BUDGET_USD, PER_TASK_USD, _FIRST_USD, _NEXT_USD = 40, 18, 10, 1
_REQUEST_S = 2
#: The requests that an agent may still make, once its node has a reason to stop it.
_LATE_REQUESTS_MAX = 4
#: After this long, a node knows whether the other one is there, and has an idle job.
_KNOWN_S = 1.5 * BEAT_MS / 1_000
_PERSON_S_MAX = 300


class Costly:
    """
    Attributes:
        is_looping: The agent of `t0` does not finish, until a person raises the limits.
        counts: How often a task was `stopped`, and has `returned` to its idle machine.
    """

    def __init__(self, night):
        self.night, self.counts = night, Counter()
        is_possible = night.faults and night.options.agent == "custom" and not night.limits.limit
        self.is_looping = bool(is_possible) and Random(f"{night.seed} costly").random() < 0.6
        self._others, self._apart_s = [], -math.inf
        self._at_limit, self._requests_at_limit = trio.Event(), Counter()
        #: The process and time of each task's stop, until that process takes any task.
        self._stops = {}
        #: The process of each job that is waiting for a task, by session.
        self._asking = {}

    async def start(self, nursery):
        night = self.night
        if self.is_looping:
            night.faults_left += 1
            await self._set_limits(BUDGET_USD, PER_TASK_USD)
            await night.network.agreement()
            await nursery.start(self._raise_later)
        if self.is_looping or night.limits.limit or night.limits.brake:
            nursery.start_soon(self._watch_network)

    async def _set_limits(self, cost, per_task):
        host = self.night.machines[0].host
        await host.do("budget_set", node="/", cost=cost, per_task=per_task, hard=True)

    async def _raise_later(self, task_status):
        # The person's machine hears first of the new limit, so the other should have the session.
        # Without a server, the order of the starts decides which machine lands.
        is_late = self.night.options.route != "mesh"
        with self.night.machines[0].held_down() if is_late else nullcontext():
            task_status.started()
            await trio.sleep(3)
        with trio.move_on_after(_PERSON_S_MAX):
            await self._at_limit.wait()
            await trio.sleep(2 * _KNOWN_S)
        self.night.log("person", "lifts the limit per task")
        self.is_looping = False
        await self._set_limits(100 * BUDGET_USD, 0)
        self.night.faults_left -= 1

    async def _watch_network(self):
        night = self.night
        while True:
            if night.network.partitions or not all(it.host.calls for it in night.machines):
                self._apart_s = night.clock.now()
            await trio.sleep(1)

    def _is_connected_since(self, time_s):
        return not self.night.network.partitions and self._apart_s < time_s - 2 * _KNOWN_S

    # -- the agents -----------------------------------------------------------------------------

    async def loop(self, program, task):
        """Make requests if *task* is the one that loops. Note any other as cheaper work."""
        if task not in self.night.planned:
            return
        if task.title != "t0":
            self._others.append(program)
            if self.is_looping:
                # It lasts long enough to show whether the costly task yields.
                await trio.sleep(2 * _LATE_REQUESTS_MAX * _REQUEST_S)
            return
        # A fallback reports its usage in another way.
        self.is_looping &= program.argv[0] == "agent"
        host, variables = program.machine.host, program.environment
        run = {"node": variables["MESH_TASK_ID"], "session": variables["MESH_SESSION"]}
        own_usd, requests_beside = 0, Counter()
        while self.is_looping:
            program.print("")
            with suppress(MeshError):  # The claim may be lost.
                known_usd = (await host.do("show", node=run["node"]))["usage"]["cost_usd"] or 0
                usd = _NEXT_USD if known_usd else _FIRST_USD
                await host.do("usage_record", **run, cost=(own_usd := own_usd + usd))
                self._judge_total(program.machine, known_usd + usd)
                requests_beside.update(await self._cheaper_runs(program.machine))
            if max(requests_beside.values(), default=0) > _LATE_REQUESTS_MAX:
                self.night.violate("a costly task yields", run["node"])
            await trio.sleep(_REQUEST_S)

    def _judge_total(self, machine, total_usd):
        if total_usd >= PER_TASK_USD:
            self._at_limit.set()
            self._requests_at_limit[machine] += 1
        if self._requests_at_limit[machine] > _LATE_REQUESTS_MAX:
            self.night.violate("a limit per task holds", f"${total_usd} of ${PER_TASK_USD}")

    async def _cheaper_runs(self, machine):
        """Return the running agents of other tasks, of which *machine* must know."""
        found, is_connected = [], self._is_connected_since(self.night.clock.now())
        for other in list(self._others):
            if other.is_running and (other.machine is machine or is_connected):
                stage = await machine.host.stage(other.environment["MESH_TASK_ID"])
                found += [other] * (stage == "running")
        return found

    # -- the workers' calls ---------------------------------------------------------------------

    def judge_call(self, operation, given):
        clock = self.night.clock
        if operation == "worker_abandon" and given.get("stopped"):
            self.counts["stopped"] += 1
            if given["node"] in self.night.tasks:
                self._stops[given["node"]] = clock.process, clock.now()
        elif _asks_for_work(operation, given):
            self._asking[given["session"]] = clock.process

    def note_reply(self, operation, given, response):
        process = self.night.clock.process
        if _asks_for_work(operation, given):
            del self._asking[given["session"]]
        if operation != "worker_claim" or not (task := response.get("data", {}).get("task")):
            return
        if (stop := self._stops.pop(task["id"], None)) and self._is_awaited(*stop):
            if stop[0] is process:
                self.counts["returned"] += 1
            elif stop[0] in self._asking.values():
                self.night.violate("a stopped task returns to its session", task["id"])
        self._stops = {key: it for key, it in self._stops.items() if it[0] is not process}

    def _is_awaited(self, process, stopped_s):
        """Whether both nodes must know that the worker with the session has been idle."""
        is_known = self.night.clock.now() > stopped_s + _KNOWN_S
        return is_known and not process.is_dead and self._is_connected_since(stopped_s)


def _asks_for_work(operation, given):
    return operation == "worker_claim" and not given.get("checks")
