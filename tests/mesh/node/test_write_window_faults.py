"""
The real driver under seeded callers, in and outside write windows, while its commits fail.

A seed draws the callers' steps, their cancellations, the faults and trio's scheduling order, so a
failure replays exactly. Each write is a unique name, and the state is the list of those names.
"""

import random
from collections import Counter
from contextlib import nullcontext

import pytest
import trio
import trio.testing

from mesh.core.effects import Persist, Reply
from mesh.core.errors import BackPressure, Denied, MeshError
from mesh.core.inputs import Submit
from mesh.core.records import PutMeta
from mesh.node.driver import RECOVER_S_MAX, Driver
from mesh.node.requests import REQUEST_S_MAX
from tests.mesh.node.helpers import DISK_FULL, FakeLinks

pytestmark = pytest.mark.full


FAULTS = (
    *("commit_lost", "commit_kept", "stall", "load", "handle", "flush", "committed"),
    *("refusal", "cancellation", "exception", "distrust", "stop"),
)
CALLERS, ROUNDS, STEPS_MAX = 5, 8, 5
#: While the disk answers, a call waits for a few commits, and for no timeout or backoff.
CALL_S_MAX = 2
#: Otherwise, a block's start, its end and each step may wait for a window and for a reply.
STALLED_CALL_S_MAX = 2 * (STEPS_MAX + 2) * REQUEST_S_MAX


class Abandoned(Exception):
    """A handler's own error."""


class ListEngine:
    """Applies a write at once, and stores and answers it at the end of the batch."""

    deadline = None

    def __init__(self, world):
        self.world, self.names, self.group = world, list(world.disk), []

    def start(self, now):
        return []

    def handle(self, item, now):
        if self.world.strikes("refusal"):
            self.world.refused.add(item.session)
            raise Denied("no")
        self.names.append(item.session)
        self.group.append(item)
        if self.world.strikes("handle"):
            self.world.refused.add(item.session)
            raise ZeroDivisionError
        return []

    def flush(self, now):
        group, self.group = self.group, []
        if not group:
            return []
        self.world.fail("flush", ZeroDivisionError())
        record = PutMeta("names", " ".join(self.names).encode())
        return [Persist((record,)), *(Reply(item.request, item.session) for item in group)]

    def committed(self):
        self.world.fail("committed", ZeroDivisionError())


class World:
    """The disk, the faults and the callers of one seed."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        drawn = self.random.sample(FAULTS, self.random.randint(1, 5))
        self.rates = {fault: self.random.choice((0.03, 0.1, 0.3)) for fault in drawn}
        self.disk, self.commits, self.seen = [], [], Counter()
        self.acknowledged, self.refused, self.violations = set(), set(), []
        self.driver = Driver(
            ListEngine(self),
            load=self.load,
            store=self,
            links=FakeLinks(),
            emit=lambda _: None,
            log=lambda _: None,
            in_thread=self.in_thread,
        )

    def strikes(self, fault):
        is_struck = self.random.random() < self.rates.get(fault, 0)
        self.seen[fault] += is_struck
        return is_struck

    def fail(self, fault, error):
        if self.strikes(fault):
            raise error

    def require(self, condition, violation):
        # Not an assertion, which the error at the end of a block would replace.
        if not condition:
            self.violations.append(violation)

    async def pause(self):
        """Give way for a few scheduler rounds, or for about as long as a commit."""
        for _ in range(self.random.randint(1, 4)):
            await trio.sleep(self.random.choice((0, 0, 0, 0, 0.01, 0.02)))

    async def in_thread(self, function, *arguments):
        if self.strikes("stall"):
            await trio.sleep(REQUEST_S_MAX + 1)
        await self.pause()
        return function(*arguments)

    def load(self, now):
        self.fail("load", OSError("unreadable"))
        return ListEngine(self)

    def commit(self, records):
        self.fail("commit_lost", DISK_FULL)
        for record in records:
            if isinstance(record, PutMeta) and record.key == "names":
                names = record.value.decode().split()
                self.commits.append(names[len(self.disk) :])
                self.disk = names
        self.fail("commit_kept", OSError("no answer"))

    async def write(self, name):
        try:
            await self.driver.submit(lambda number: Submit(number, (), session=name))
        except BackPressure:
            self.refused.add(name)
            raise
        self.require(name not in self.refused, "a refused write was acknowledged")

    def acknowledge(self, names):
        assert set(names) <= set(self.disk), "a caller learnt of a write that is not on disk"
        self.acknowledged.update(names)

    async def steps(self, prefix, known, *, is_block):
        """Write, read and suspend; add each name that this caller learns of to *known*."""
        for number in range(self.random.randint(1, STEPS_MAX)):
            step = self.random.choice(("write", "write", "nested", "read", "pause"))
            if step == "pause":
                await self.pause()
            elif step == "read":
                await self.driver.settled()
                names = set(self.driver.engine.names)
                self.require(known <= names, "a read lacks an earlier write")
                known |= names
                if self.strikes("distrust"):
                    self.driver.distrust(MeshError("corrupt"))
            else:
                async with self.driver.one_entry() if step == "nested" else nullcontext():
                    await self.write(f"{prefix}.{number}")
                known.add(f"{prefix}.{number}")
            if not is_block:
                self.acknowledge(known)
            self.fail("exception", Abandoned())

    async def call(self, prefix):
        is_block, known = self.random.random() < 0.6, set(self.acknowledged)
        try:
            async with self.driver.one_entry() if is_block else nullcontext():
                await self.steps(prefix, known, is_block=is_block)
        except Abandoned, Denied:
            # The handler's error may rest on what it has read, so that must be durable too.
            pass
        except MeshError:
            self.seen["failed block"] += is_block
            assert self.rates.keys() - {"refusal", "cancellation", "exception"}, "a needless error"
            return
        self.acknowledge(known)
        self.seen["block"] += is_block

    async def cancel_soon(self, scope):
        await self.pause()
        scope.cancel()

    async def caller(self, name, nursery, running):
        for number in range(ROUNDS):
            await self.pause()
            if self.driver.failure is not None:
                await trio.sleep(self.random.choice((0, RECOVER_S_MAX / 4)))
            if number >= ROUNDS // 2 and self.strikes("stop"):
                nursery.start_soon(self.cancel_soon, running)
            with trio.fail_after(STALLED_CALL_S_MAX if "stall" in self.rates else CALL_S_MAX):
                with trio.CancelScope() as scope:
                    if self.strikes("cancellation"):
                        nursery.start_soon(self.cancel_soon, scope)
                    await self.call(f"{name}.{number}")

    async def drive(self, running, task_status):
        with running:
            await self.driver.run(task_status)

    async def run(self):
        async with trio.open_nursery() as nursery:
            running = trio.CancelScope()
            await nursery.start(self.drive, running)
            async with trio.open_nursery() as callers:
                for name in range(CALLERS):
                    callers.start_soon(self.caller, name, callers, running)
            self.rates = {}
            await trio.sleep(2 * (REQUEST_S_MAX + RECOVER_S_MAX))
            if not running.cancel_called:
                assert self.driver._rebuild_reason is None, "a rebuild waits for the next input"
                with trio.fail_after(1):
                    async with self.driver.one_entry():
                        await self.write("calm.1")
                        await self.write("calm.2")
                assert self.commits[-1] == ["calm.1", "calm.2"], "a block took several commits"
            running.cancel()
        assert self.violations == []
        assert self.acknowledged <= set(self.disk), "an acknowledged write was lost"
        assert not self.refused & set(self.disk), "a refused write was stored"
        assert len(set(self.disk)) == len(self.disk), "a write was stored twice"
        assert not self.driver._windows.members and not self.driver.requests


@pytest.fixture
def simulate(monkeypatch):
    """Return a function that runs one seed."""
    monkeypatch.setattr(trio._core._run, "_ALLOW_DETERMINISTIC_SCHEDULING", True)

    def simulate(seed):
        monkeypatch.setattr(trio._core._run, "_r", random.Random(seed))
        world = World(seed)
        try:
            trio.run(world.run, clock=trio.testing.MockClock(autojump_threshold=0))
        except BaseException as error:
            error.add_note(f"seed {seed}")
            raise
        return world

    return simulate


@pytest.mark.parametrize(
    "seeds", [range(60), pytest.param(range(60, 3000), marks=pytest.mark.slow)], ids=["few", "many"]
)
def test_callers_learn_only_of_durable_writes_and_never_hang(simulate, seeds):
    seen = sum((simulate(seed).seen for seed in seeds), Counter())
    assert seen.keys() == {*FAULTS, "block", "failed block"}


def test_a_seed_replays_exactly(simulate):
    assert simulate(1).commits == simulate(1).commits
