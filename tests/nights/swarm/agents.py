"""
Nights of agents with steps: a swarm's night in which each request is a step.

A step returns a *token* that names it and the step before it in its run. So the tokens that a run
gets show which line it continues, without asking a node.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from contextlib import suppress
from functools import partial
from random import Random

from attrs import define, evolve

from tests.nights.swarm.invariants import Judge
from tests.nights.swarm.ledger import End
from tests.nights.swarm.night import SwarmNight
from tests.nights.swarm.people import People
from tests.nights.swarm.programs import HANG_S, Handler

AGAIN = "no step of the continued line runs again"
MIXED = "no run mixes two lines"
YES = "no action lacks its own yes"
ONCE = "without a death or partition, one yes causes one action"

#: An agent that asks does so twice, with the same text.
_CONFIRMATIONS = 2
_TIMEOUT_S = 40
#: How an agent acts after a yes. Only with `replay=True` may it turn to another step.
_WAYS = ("directly", "retry", "nested", "fallback")


class _Refused(Exception):
    """The first try of each action fails, unless the agent acts directly."""


@define(eq=False)
class Stored:
    """A step that `task.step` has returned to the call that computed it."""

    #: Its kind, and the token of the step before it.
    place: tuple
    call: object
    at_s: float


def _has_timeout(input_):
    return input_.says_last


class Agent(Handler):
    def __init__(self, night, program, task):
        super().__init__(night, program, task)
        self._token, self._actions = None, 0
        stored, reached = night.stored[self.input.name], self.ledger.has_reached
        self._known = [it for it in stored if reached(it.call.machine, self.call.machine, it.at_s)]

    async def _work(self):
        quirk = self.input.quirk
        for number, duration_s in enumerate(self.input.steps, 1):
            hangs = quirk == "hangs" and number == 1 and not self._earlier
            await self._step("request", partial(self._pay, HANG_S if hangs else duration_s))
            if number == 1 and not self._has_swallowed:
                await (self._ask_and_act() if quirk == "asks" else self._misbehave(quirk))
        if self.input.tail_s:
            await self._sleep(self.input.tail_s)

    async def _pay(self, duration_s):
        await self._spend(await self._request(duration_s), is_last=False)

    async def _ask_and_act(self):
        name = self.input.name
        for _ in range(_CONFIRMATIONS):
            timeout = _TIMEOUT_S if _has_timeout(self.input) else None
            if timeout:
                self.ledger.timing_out.add(name)
            self._is_asking = True
            is_confirmed = await self._ask_sdk(self.task.confirm, f"Refund {name}?", timeout)
            self._is_asking = False
            if is_confirmed:
                self._actions += 1
                await self._act_somehow()

    async def _act_somehow(self):
        """Act in a step, perhaps after an error of its first try that the handler catches."""
        way = self.night.ways[self.input.name]
        if way == "nested":
            await self._step("enclosing", self._act_with_a_retry)
        elif way == "retry":
            await self._act_with_a_retry()
        elif way == "fallback":
            try:
                await self._step("action", partial(Agent._act_unless_refused, self))
            except _Refused:
                await self._step("other action", self._act)
        else:
            await self._step("action", self._act)

    async def _act_with_a_retry(self):
        while True:
            with suppress(_Refused):
                return await self._step("action", partial(Agent._act_unless_refused, self))

    async def _act_unless_refused(self):
        action = self.input.name, self._actions
        if action not in self.night.refused:
            self.night.refused.add(action)
            raise _Refused
        await self._act()

    async def _act(self):
        name, night = self.input.name, self.night
        night.actions[name] += 1
        detail = f"{self.call} has acted {self._actions} times after {night.yeses[name]} yeses"
        night.judge.require(self._actions <= night.yeses[name], YES, detail)

    async def _step(self, kind, work):
        name, after, computed = self.input.name, self._token, []

        async def compute():
            if not self.program.process.is_dead:
                # Its steps are judged themselves. It runs again until the last has been stored.
                if kind != "enclosing":
                    self.night.judge.before_step(self.call, kind, after, self._known)
                computed.append(f"{kind} of {self.call} after {len(self.night.stored[name])}")
                await work()
            return {"id": computed and computed[0], "after": after}

        token = await self._ask_sdk(
            self.task.step, kind, partial(_without_awaiting, compute) if self.is_plain else compute
        )
        if not self.program.process.is_dead:
            detail = f"{self.call} gets {token} after {after}"
            self.night.judge.require(token["after"] == after, MIXED, detail)
            if computed:
                stored = Stored((kind, after), self.call, self.night.clock.now())
                self.night.stored[name].append(stored)
        self._token = token["id"]


def _without_awaiting(function):
    try:
        function().send(None)
    except StopIteration as returned:
        return returned.value
    raise AssertionError("a plain step has awaited something")


class AgentsPeople(People):
    async def answer(self, machine, question):
        name = self.night.name_of(question["task"]["id"])
        word = "yes" if self.night.random.random() < 0.8 else "no"
        self.night.yeses[name] += word == "yes"
        try:
            await machine.host.do(
                "answer", node=question["task"]["id"], text=word, question=question["id"]
            )
        except Exception:
            self.night.doubtful.add(name)
            raise


class AgentsJudge(Judge):
    def require(self, holds, invariant, detail):
        self._require(holds, invariant, detail)

    def before_step(self, call, kind, after, known):
        """A known step that follows the same one would have made a longer line."""
        for stored in () if self._may_start_afresh(call.input.name) else known:
            detail = f"{call} repeats the {kind} of {stored.call}, after {after}"
            self._require(stored.place != (kind, after), AGAIN, detail)

    def _may_start_afresh(self, name):
        return any(it.kind == "cancellation" and name in it.names for it in self.ledger.stops)

    def _cause_of_stop(self, call):
        makes_way = self._batch_of(call.input).limit and "it has made way between two steps"
        return super()._cause_of_stop(call) or makes_way

    async def audit(self):
        await super().audit()
        night = self.night
        for name, yeses in night.yeses.items():
            calls = self.ledger.calls[name]
            if self._may_start_afresh(name) or any(map(self._was_disturbed, calls)):
                continue
            # A yes may come too late, or for a task that has failed meanwhile.
            has_ended = calls[-1].end is End.RETURNED and name not in night.doubtful
            least = yeses if has_ended and not _has_timeout(night.inputs[name]) else 0
            detail = f"{name} has {night.actions[name]} actions for {yeses} yeses"
            self._require(least <= night.actions[name] <= yeses, ONCE, detail)

    def _was_disturbed(self, call):
        is_apart = self.ledger.apart_from_any(call.machine, call.began_s, math.inf)
        return bool(is_apart) or self._has_ended_with_its_program(call)


class AgentsNight(SwarmNight):
    COMMAND = "python -m tests.nights --agents"
    HANDLER = Agent

    def __init__(self, seed, folder, kinds=None):
        super().__init__(seed, folder, kinds)
        random = Random(f"{seed} agents")

        def asking(input_):
            asks = input_.quirk is None and random.random() < 0.3
            return evolve(input_, quirk="asks") if asks else input_

        self.batches = [evolve(it, inputs=tuple(map(asking, it.inputs))) for it in self.batches]
        self.replay = random.random() < 0.5
        ways = _WAYS if self.replay else _WAYS[:-1]
        self.ways = {it.name: random.choice(ways) for batch in self.batches for it in batch.inputs}
        #: The actions whose first try has failed, by their input and number.
        self.refused = set()
        self.people, self.judge = AgentsPeople(self), AgentsJudge(self)
        #: By the name of an input: its stored steps, a person's yeses, and the actions after them.
        self.stored, self.yeses, self.actions = defaultdict(list), Counter(), Counter()
        #: The inputs with an answer that a node has refused or may have lost.
        self.doubtful = set()

    def summary(self):
        steps = sum(map(len, self.stored.values()))
        return f"{super().summary()}, {steps} steps, {self.actions.total()} actions"
