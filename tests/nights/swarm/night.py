"""One night of a Python swarm."""

from __future__ import annotations

import re
import traceback
from random import Random
from types import SimpleNamespace

import trio
from attrs import asdict

import mesh
from tests.nights.faults import draw_times
from tests.nights.swarm import programs
from tests.nights.swarm.draw import draw_batches, draw_regions, draw_workers
from tests.nights.swarm.invariants import Judge
from tests.nights.swarm.ledger import End, Ledger, Program
from tests.nights.swarm.people import FAULTS, People
from tests.nights.swarm.provider import Provider
from tests.nights.swarm.seams import Seams
from tests.nights.world import Machine, World


class SwarmNight(World):
    """*kinds* replaces the kinds of fault that the seed draws."""

    COMMAND = "python -m tests.nights --swarm"
    HANDLER = programs.Handler
    #: Those of the workers. With None, they take any task.
    SKILLS = None
    #: Their option of that name.
    replay = False

    def __init__(self, seed, folder, kinds=None):
        super().__init__(seed, folder)
        regions = draw_regions(self.random)
        self.machines = [
            Machine(name, self.folder / name / "app", self.folder / name / "cache", region)
            for name, region in zip("abc", regions, strict=False)
        ]
        self.workers = draw_workers(self.random, len(regions))
        jobs = sum(worker.jobs for worker in self.workers)
        self.batches = draw_batches(self.random, regions, jobs)
        random = Random(f"{seed} faults")
        drawn = random.choices(list(FAULTS), k=3)
        self.faults = draw_times(random, drawn if kinds is None else kinds)
        self.faults_left = len(self.faults)
        self.may_prune = any(kind == "pruning" for _, kind, _ in self.faults)
        self.ledger, self.seams = Ledger(self), Seams(self)
        self.provider = Provider(self)
        self.people, self.judge = People(self), Judge(self)
        #: The inputs and the ids of the swarms by name, and the batches whose waits have all ended.
        self.inputs, self.swarms, self.submitted = {}, {}, set()

    def run(self):
        """Run the night and return it, or raise Violation."""
        self.inputs = {it.name: it for batch in self.batches for it in batch.inputs}
        for machine in self.machines:
            machine.clone.mkdir(parents=True)
        with self.seams.installed():
            return self._live()

    def summary(self):
        return f"{len(self.inputs)} tasks, {len(self.ledger.all_calls())} calls"

    async def _main(self, nursery):
        await self._create_swarms()
        nursery.start_soon(self.ledger.watch_network)
        nursery.start_soon(self.people.attend)
        for worker in self.workers:
            nursery.start_soon(self._keep_running, worker, programs.work, 0)
        for batch in self.batches:
            nursery.start_soon(self._keep_running, batch, programs.submit, batch.at_s)
            if batch.limit:
                self.faults_left += 1
                nursery.start_soon(self._raise_budget, batch)
        for at_s, kind, duration_s in self.faults:
            nursery.start_soon(self._strike, at_s, kind, FAULTS[kind], duration_s)
        await self.judge.watch()
        for machine in self.machines:
            machine.ills["down"] += 1
            await self.terminate(machine)
        await self.judge.audit()

    async def _create_swarms(self):
        host = self.machines[0].host
        self.log("night", f"seed {self.seed}: {[(it.name, it.region) for it in self.machines]}")
        for worker in self.workers:
            self.log("night", str(worker))
        for batch in self.batches:
            self.log("night", f"{asdict(batch, recurse=False) | {'inputs': len(batch.inputs)}}")
            fields = [["region", batch.region]] if batch.region else []
            made = await host.do("create", title=batch.name, kind="swarm", set=fields)
            self.swarms[batch.name] = made["id"]
            if batch.limit:
                await host.do("budget_set", node=made["id"], cost=batch.limit, hard=True)
        if self.may_prune:
            # Only a budget still counts the runs of pruned tasks.
            await host.do("budget_set", node="/", cost=10**6, hard=False)
        await self.network.agreement()

    async def _raise_budget(self, batch):
        await self.people.raise_budget(batch)
        self.faults_left -= 1

    # -- programs -------------------------------------------------------------------------------

    async def _keep_running(self, spec, main, at_s):
        """Start a program, and again until it has finished, as a service manager would."""
        machine = self.machines[spec.machine]
        await trio.sleep(at_s)
        while spec.name not in self.submitted:
            while machine.ills["down"] or machine.host.calls is None:  # noqa: ASYNC110
                await trio.sleep(1)
            process = self.new_process(f"{machine.name}.{spec.name}", machine, {})
            program = Program(self.clock.now(), spec=spec, process=process)
            self.ledger.programs.append(program)
            self.log(process.name, "starts")
            await self.clock.nursery.start(self.seams.connect, process)
            self.clock.nursery.start_soon(self._run_program, program, main)
            await process.ended.wait()
            machine.processes.remove(process)
            program.ended_s = self.clock.now()
            program.ending_s = min(program.ending_s, program.ended_s)
            for call in list(program.running):
                self.end_call(call, End.DIED)
            await self.pause(5, 40)

    async def _run_program(self, program, main):
        process, scope = program.process, trio.CancelScope()

        def on_signal():
            program.ending_s = min(program.ending_s, self.clock.now())
            scope.cancel()

        process.scopes.append(scope)
        process.stopping = SimpleNamespace(set=on_signal)
        self.seams.enter(process)
        try:
            with scope:
                name = getattr(program.spec, "session", "")
                async with mesh.connect(session=name, home=process.machine.host.home) as session:
                    await main(self, program, session)
        except* Exception as errors:  # noqa: BLE001 - judged below
            if not process.is_dead:
                self._on_error(program, errors)
        finally:
            if not process.is_dead:
                self.log(process.name, "exits")
                process.kill()

    def _on_error(self, program, errors):
        machine, now_s = program.process.machine, self.clock.now()
        _, unexpected = errors.split((mesh.Unavailable, mesh.Unknown, mesh.Precondition))
        was_down = machine.host.calls is None or self.ledger.apart(
            machine, machine, now_s - 15, now_s
        )
        if unexpected or not was_down:
            trace = "".join(traceback.format_exception(errors))
            self.violate("only the loss of its node ends a program", trace)

    # -- for the other parts --------------------------------------------------------------------

    def end_call(self, call, end):
        call.ended_s, call.end = self.clock.now(), end
        call.program.running.remove(call)
        if end in {End.RETURNED, End.RAISED, End.UNSERVED}:
            call.program.last_end = end
        self.log(call.program.process.name, f"{end} {call} (${len(call.requests)})")

    def name_of(self, item):
        """Return the name of the input or batch whose task or swarm has this id."""
        return next(
            (name for name, it in (self.ledger.ids | self.swarms).items() if it == item), item
        )

    def log(self, who, text):
        names = {it[:8]: name for name, it in (self.ledger.ids | self.swarms).items()}
        super().log(who, re.sub(r"\b[a-z2-7]{8}\b", lambda it: names.get(it[0], it[0]), text))
