"""Agents that do not finish until a person raises their hard budget; the brake; and a rate."""

from __future__ import annotations

import json
import math
from random import Random

import trio

from crdt.hlc import milliseconds
from mesh.core.limits import BEAT_MS
from mesh.worknode.decisions import stops
from mesh.worknode.lifecycle.gates import checked_task
from mesh.worknode.state.task_state import LOST
from mesh.worknode.syntax.text import id_bytes

REQUEST_S, REQUEST_TOKENS = 4, 1_000
#: How long agents may go on once the limit is reached, and once their node knows of the brake.
OVER_S_MAX = 2 * BEAT_MS / 1_000
BRAKE_S_MAX = 5


class Limits:
    """
    Attributes:
        limit: The tokens of the hard budget, until it is raised; None without one.
        brake: When the brake is pulled, for how long, and on which machine.
        rate: The starts and the seconds of a rate on the whole tree; None without one.
        spent: The tokens by the provider's own count.
    """

    def __init__(self, night):
        self.night, random = night, Random(f"{night.seed} limits")
        # A night without faults is a test of one thing.
        has_budget, has_brake = (random.random() < 0.25 and night.faults for _ in range(2))
        limit = random.randrange(8, 30) * REQUEST_TOKENS
        self.limit = limit if has_budget and night.options.agent else None
        brake = random.uniform(2, 40), random.choice((3, 15, 40)), random.randrange(2)
        self.brake = brake if has_brake else None
        has_rate = random.random() < 0.15 and night.faults
        self.rate = random.choice(((1, 2), (2, 5), (3, 10))) if has_rate else None
        self._started = set()
        self.spent, self._reached_s, self._is_excused, self._recorded = 0, math.inf, False, {}

    async def start(self, nursery):
        night = self.night
        night.faults_left += bool(self.limit) + bool(self.brake)
        if self.rate:
            await night.machines[0].host.do(
                "budget_rate", node="/", rate="{}/{}s".format(*self.rate)
            )
            await night.network.agreement()
        if self.limit:
            await night.machines[0].host.do("budget_set", node="/", tokens=self.limit, hard=True)
            await night.network.agreement()
            nursery.start_soon(self._raise_later)
        if self.brake:
            nursery.start_soon(self._pull_brake, *self.brake)

    async def _raise_later(self):
        night, known = self.night, set()
        end_s = night.clock.now() + 200
        while night.clock.now() < min(end_s, self._reached_s + 1.5 * OVER_S_MAX):
            # The manual's limits: a worker that starts while its machine is cut off, and totals
            # that are lost with both the node and the worker.
            begun = {it for it in night.processes.values() if it.has_begun and not it.is_dead}
            is_apart = night.network.partitions or not all(it.host.calls for it in night.machines)
            self._is_excused, known = self._is_excused or (is_apart and begun != known), begun
            await trio.sleep(1)
        night.log("person", f"raises the budget, after {self.spent} of {self.limit} tokens")
        self.limit = None
        await night.machines[0].host.do("budget_set", node="/", tokens=10**9)
        night.faults_left -= 1

    async def _pull_brake(self, at_s, duration_s, machine):
        night, host = self.night, self.night.machines[machine].host
        await trio.sleep(at_s)
        paused = await host.do("pause", node="/", now=True)
        night.log("person", f"pulls the brake on {host.name}, which stops {paused['stopping']}")
        await trio.sleep(duration_s)
        await host.do("resume", node="/")
        night.log("person", "resumes")
        night.faults_left -= 1

    def is_braked(self, machine, task):
        calls = self.brake and machine.host.calls
        return bool(calls and calls.node.tasks.barrier(id_bytes(task), stops.RUN, stops.Braked))

    async def watch(self, program):
        """Follow a task's program, in any role, for as long as it runs."""
        task, braked_s = program.environment.get("MESH_TASK_ID"), 0
        if self.rate and "MESH_TASK_TOKEN" in program.environment and program.machine.host.calls:
            attempt = int(program.environment["MESH_TASK_ATTEMPT"])
            self._count_start(program.machine.host.calls.node, id_bytes(task), attempt)
        while self.brake and "MESH_TASK_TOKEN" in program.environment and program.is_running:
            braked_s = braked_s + 1 if self.is_braked(program.machine, task) else 0
            if braked_s > BRAKE_S_MAX:
                self.night.violate("the brake stops every run", task)
            await trio.sleep(1)

    def _count_start(self, node, task, attempt):
        """Check what holds through every fault: no machine exceeds the rate by itself."""
        store, (starts_max, period_s) = node.replica.store, self.rate
        if not checked_task(store, task):
            self._started.add((node.node_key, task, attempt))
        claimed_ms = []
        for author, other, number in self._started:
            if author == node.node_key:
                state = store.task_state(other)
                claim = state.claims[author, number]
                if state.outcomes[claim.at] != LOST:
                    claimed_ms.append(milliseconds(claim.hlc))
        since_ms = max(claimed_ms, default=0) - 1_000 * period_s
        if (starts := sum(at_ms > since_ms for at_ms in claimed_ms)) > starts_max:
            self.night.violate("a rate holds", f"{starts} starts in {period_s} s")

    async def loop(self, program):
        """Make requests until the budget has been raised."""
        night = self.night
        while self.limit:
            self.spent += REQUEST_TOKENS
            if self.spent >= self.limit:
                self._reached_s = min(self._reached_s, night.clock.now())
            if night.clock.now() > self._reached_s + OVER_S_MAX and not self._is_excused:
                night.violate("a hard budget holds", f"{self.spent} of {self.limit} tokens")
            await self._report(program)
            await trio.sleep(REQUEST_S)

    async def _report(self, program):
        """Tell of one request in the way of the program's agent."""
        usage, variables = {"input_tokens": REQUEST_TOKENS}, program.environment
        if program.argv[0] not in {"claude", "codex"}:
            program.print("")
            run = (
                variables["MESH_TASK_ID"],
                variables["MESH_SESSION"],
                variables["MESH_TASK_ATTEMPT"],
            )
            total = self._recorded[run] = self._recorded.get(run, 0) + REQUEST_TOKENS
            await program.machine.host.do(
                "usage_record", node=run[0], session=run[1], input_tokens=total
            )
            return
        session, total = self.night.models.charge(program, REQUEST_TOKENS)
        if program.argv[0] == "claude":
            program.print({"type": "assistant", "message": {"id": str(total), "usage": usage}})
            return
        info = {"last_token_usage": usage, "total_token_usage": {"total_tokens": total}}
        path = self.night.folder / f".codex/sessions/1/1/1/rollout-1-{session}.jsonl"
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("a") as file:
            print(json.dumps({"payload": {"type": "token_count", "info": info}}), file=file)
        program.print({"type": "item.completed", "item": {"type": "reasoning"}})
