"""A user's programs, which use only the SDK's public names."""

from __future__ import annotations

import math
from contextlib import suppress

import trio

import mesh
from tests.nights.swarm.ledger import Call, End, Request, Wait
from tests.nights.swarm.provider import ProviderError

#: How long the first request of a task that hangs takes.
HANG_S = 150
_REFUSAL_S = 0.3


class Handler:
    """
    One call of a worker's handler, which writes the ledger.

    It is a coroutine even for a plain handler, where it never suspends: its waits block the thread.
    """

    def __init__(self, night, program, task):
        self.night, self.ledger, self.program, self.task = night, night.ledger, program, task
        self.input, self.is_plain = night.inputs[task.input], program.spec.kind == "plain"
        self.call = Call(night.clock.now(), input=self.input, program=program, attempt=task.attempt)
        self._earlier = [it.end for it in self.ledger.calls[self.input.name]]
        self._is_asking = self._has_swallowed = False

    def run_plainly(self):
        try:
            self.run().send(None)
        except StopIteration as returned:
            return returned.value
        raise AssertionError("a plain handler has awaited something")

    async def run(self):
        if self.program.process.is_dead:
            return None
        self.ledger.ids[self.input.name] = self.task.id
        self.night.log(self.program.process.name, f"starts {self.call}")
        self.night.judge.before_call(self.call)
        self.ledger.calls[self.input.name].append(self.call)
        self.program.running.append(self.call)
        try:
            await self._work()
        except BaseException as error:
            self._end(self._end_by(error))
            raise
        self._end(End.STOPPED if self._has_swallowed else End.RETURNED)
        return {"input": self.input.name, "call": str(self.call)}

    def _end_by(self, error):
        kinds = (
            (mesh.Stopped, End.ASKED if self._is_asking else End.STOPPED),
            (mesh.Snooze, End.SNOOZED),
            (mesh.Fail, End.REFUSED),
            (mesh.Unavailable, End.DIED),
            (ProviderError, End.UNSERVED),
            (ValueError, End.RAISED),
        )
        end = next((end for kind, end in kinds if isinstance(error, kind)), None)
        if end is None and isinstance(error, Exception) and not self.program.process.is_dead:
            self.night.violate("a handler meets only documented errors", f"{self.call}: {error!r}")
        if self._has_swallowed:
            return End.STOPPED
        return end or (End.ASKED if self._is_asking else End.STOPPED)

    def _end(self, end):
        if not self.program.process.is_dead:
            self.night.end_call(self.call, end)

    async def _work(self):
        quirk, steps = self.input.quirk, self.input.steps
        for number, duration_s in enumerate(steps, 1):
            hangs = quirk == "hangs" and number == 1 and not self._earlier
            request = await self._request(HANG_S if hangs else duration_s)
            is_last = number == len(steps) and self.input.says_last and quirk is None
            await self._spend(request, is_last=is_last)
            if number == 1 and not self._has_swallowed:
                await self._misbehave(quirk)
        if self.input.tail_s:
            await self._sleep(self.input.tail_s)

    async def _misbehave(self, quirk):
        if quirk == "bad" or (quirk == "flaky" and End.RAISED not in self._earlier):
            raise ValueError(f"cannot make sense of {self.input.name}")
        if quirk == "refused":
            raise mesh.Fail("this input is not for us")
        if quirk == "snoozes" and End.SNOOZED not in self._earlier:
            raise mesh.Snooze(10)
        if quirk == "asks":
            self._is_asking = True
            await self._ask_sdk(self.task.ask, f"May I go on with {self.input.name}?")
            self._is_asking = False

    async def _request(self, duration_s):
        """Call the provider, which charges a dollar as soon as it accepts the request."""
        night, process, now_s = self.night, self.program.process, self.night.clock.now()
        if process.is_dead:
            await self._sleep(math.inf)
        if error := night.provider.refusal(self.program.spec):
            await self._sleep(_REFUSAL_S)
            if getattr(error, "status_code", None) == 429:
                self.program.limited_s.append(night.clock.now())
            raise error
        night.judge.before_request(self.call)
        self.call.requests.append(request := Request(now_s))
        night.step(f"a request of {self.call}", process)
        await self._sleep(duration_s)
        while process.machine.ills["hung_provider"]:
            await self._sleep(5)
        return request

    async def _spend(self, request, *, is_last):
        began_s = self.night.clock.now()
        try:
            await self._ask_sdk(self.task.spend, 1, last=is_last)
        except BaseException as error:
            # A stop still lets `spend` record, unless the node is down.
            machine = self.call.machine
            if machine.host.calls and not self.ledger.apart(machine, machine, began_s, math.inf):
                self._note_spent(request)
            if not (isinstance(error, mesh.Stopped) and self.program.spec.is_stubborn):
                raise
            self._has_swallowed = True
        else:
            self._note_spent(request)

    def _note_spent(self, request):
        if self.program.ending_s == math.inf and not self.program.process.is_dead:
            request.spent_s = self.night.clock.now()

    async def _ask_sdk(self, method, *arguments, **options):
        result = method(*arguments, **options)
        return result if self.is_plain else await result

    async def _sleep(self, duration_s):
        if self.is_plain:
            self.night.clock.sleep(duration_s)
        else:
            await trio.sleep(duration_s)


async def work(night, program, session):
    """Run tasks until the process ends."""
    worker = program.spec

    async def handle(task):
        return await night.HANDLER(night, program, task).run()

    def handle_plainly(task):
        return night.HANDLER(night, program, task).run_plainly()

    async def loop():
        async for task in session.work(replay=night.replay, skills=night.SKILLS):
            async with task:
                task.result = await handle(task)

    if worker.kind == "loops":
        async with trio.open_nursery() as nursery:
            for _ in range(worker.jobs):
                nursery.start_soon(loop)
    else:
        handler = handle if worker.kind == "async" else handle_plainly
        await session.serve(
            handler, under="/", jobs=worker.jobs, skills=night.SKILLS, replay=night.replay
        )


async def submit(night, program, session):
    """Submit a batch and wait for it. After a restart, its keys find the same tasks."""
    batch = program.spec
    # A pruning removes only tasks that have ended.
    with suppress(mesh.Pruned):
        await (_map if batch.way == "map" else _create)(night, program, session)
    if not program.process.is_dead:
        night.submitted.add(batch.name)


async def _map(night, program, session):
    batch = program.spec
    names = [it.name for it in batch.inputs]
    night.ledger.waits.append(wait := Wait(program, set(names)))
    async for outcome in session.map(names, under=night.swarms[batch.name], key=batch.name):
        night.ledger.ids[outcome.input] = outcome.id
        result = outcome.result if outcome.stage == "done" else None
        night.judge.on_outcome(wait, outcome.input, outcome.stage, result)


async def _create(night, program, session):
    batch, ids = program.spec, night.ledger.ids

    async def await_result(name):
        night.ledger.waits.append(wait := Wait(program, {name}))
        try:
            night.judge.on_outcome(wait, name, "done", await session.result(ids[name]))
        except mesh.TaskFailed as failed:
            night.judge.on_outcome(wait, name, failed.stage, None)
        except mesh.Pruned:
            wait.names.clear()

    for it in batch.inputs:
        if it.name not in ids:
            task = await session.create(
                it.name,
                under=night.swarms[batch.name],
                key=it.name,
                input=it.name,
                set={} if it.has_retries else {"max_retries": 0},
                after=[ids[it.after]] if it.after else [],
            )
            ids[it.name] = task.id
    async with trio.open_nursery() as nursery:
        for it in batch.inputs:
            nursery.start_soon(await_result, it.name)
