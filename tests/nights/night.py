"""One night: its machines, their commands, and its trace."""

from __future__ import annotations

import os
import re
from functools import partial
from types import SimpleNamespace
from unittest.mock import patch

import trio
import trio.testing
from attrs import evolve

from cli import main
from cli.app import App
from mesh.worker.git.clones.process import Git
from tests.mesh.worker.forge.github_stand_in import GitHubSite
from tests.mesh.worker.git.projects import ENVIRONMENT
from tests.nights.batch import audit_batch
from tests.nights.changed_checks import ChangedChecks
from tests.nights.clone_setup import CloneSetup
from tests.nights.corrections import Corrections
from tests.nights.costly import Costly
from tests.nights.draw import Options, draw_tasks
from tests.nights.faults import FAULTS, draw_faults
from tests.nights.forge import Forge
from tests.nights.generated import Generated
from tests.nights.goals import Goal
from tests.nights.invariants import Judge
from tests.nights.limits import Limits
from tests.nights.models import Models
from tests.nights.other_checks import OtherChecks
from tests.nights.people import People
from tests.nights.programs import Agent
from tests.nights.project import Project
from tests.nights.push_rates import PushRates
from tests.nights.refusals import Refusals
from tests.nights.reports import Reports
from tests.nights.reuse import Reuse
from tests.nights.reverts import Reverts
from tests.nights.reviews import Reviews
from tests.nights.seams import Seams
from tests.nights.stacks import Stacks
from tests.nights.strays import KEY, Strays
from tests.nights.weakened import WeakenedTests
from tests.nights.world import Machine, World


class Night(World):
    """*kinds* and *options* replace the kinds of fault and the options that the seed draws."""

    def __init__(self, seed, folder, kinds=None, **options):
        super().__init__(seed, folder)
        self.setup = CloneSetup(self)
        self.options = evolve(self.setup.adapted(Options.draw(self.random)), **options)
        self.planned = draw_tasks(self.random, self.options)
        self.faults = draw_faults(self.random, self.options, kinds)
        self.agent, self.people, self.judge = Agent(self), People(self), Judge(self)
        self.stacks = Stacks(self)
        self.goal = Goal(self)
        self.reports = Reports(self)
        self.origin, self.site, self.forge = self.folder / "origin.git", None, None
        self.reviews = Reviews(self)
        self.project = Project(self)
        self.weakened = WeakenedTests(self)
        self.changed_checks = ChangedChecks(self)
        self.generated = Generated(self)
        self.strays = Strays(self)
        self.other_checks = OtherChecks(self)
        self.push_rates = PushRates(self)
        self.reuse = Reuse(self)
        self.models = Models(self)
        self.reverts = Reverts(self)
        self.corrections = Corrections(self)
        self.refusals = Refusals(self)
        self.limits = Limits(self)
        self.costly = Costly(self)
        self.machines = [
            Machine(name, self.folder / name / "app", self.folder / name / "cache") for name in "ab"
        ]
        #: The tasks by id, and every run of the check.
        self.tasks, self.checks = {}, []
        self.faults_left = len(self.faults)

    def run(self):
        """Run the night and return it, or raise Violation."""
        path = f"{self.folder / 'bin'}{os.pathsep}{os.environ['PATH']}"
        environment = {**ENVIRONMENT, "PATH": path, "HOME": str(self.folder), "TZ": "UTC"}
        environment["MODEL_API_KEY"] = KEY
        with (
            patch.dict(os.environ, environment, clear=True),
            Seams(self).installed(),
            self.reuse.installed(),
        ):
            self._furnish()
            self.project.furnish()
            self.push_rates.furnish()
            self.strays.furnish()
            return self._live()

    def summary(self):
        return self.options.route

    async def _main(self, nursery):
        await self.setup.run()
        await self._leave_work()
        await self.limits.start(nursery)
        await self.costly.start(nursery)
        for machine in self.machines:
            work = self.models.with_options(self.options.work())
            nursery.start_soon(self._keep_running, machine, work)
            if self.setup.is_drawn and self.options.route == "mesh":
                await trio.sleep(3)  # The first to start becomes the lander.
        if self.options.has_lander:
            arguments = self.other_checks.lander(self.options.land())
            nursery.start_soon(self._keep_running, self.machines[0], arguments)
        if self.reviews.is_drawn and not (self.project.is_drawn or self.setup.is_drawn):
            nursery.start_soon(self._keep_running, self.machines[0], self.reviews.command())
        for at_s, kind, duration_s in self.faults:
            nursery.start_soon(self._strike, at_s, kind, FAULTS[kind][0], duration_s)
        nursery.start_soon(self.people.review_in_the_mesh)
        nursery.start_soon(self.project.attend)
        nursery.start_soon(self.reverts.attend)
        self.corrections.start(nursery)
        self.refusals.start(nursery)
        if self.site is not None:
            nursery.start_soon(self.forge.attend)
        await self.judge.watch()
        for machine in self.machines:
            machine.ills["down"] += 1
            await self.terminate(machine)
        await self.judge.audit()
        await self.project.audit()
        self.strays.audit()
        if self.options.agent:
            await audit_batch(self)

    # -- the evening ----------------------------------------------------------------------------

    def _furnish(self):
        (self.folder / "bin").mkdir()
        for name in ("agent", "claude", "codex", "reviewer"):
            (self.folder / "bin" / name).touch(0o755)
        self.git(self.folder, "init", "-q", "--bare", "-b", "main", "--template=", "origin.git")
        (self.origin / "hooks").mkdir()
        self.git(self.origin, "config", "receive.autoGc", "false")
        files = "M 644 inline shared\ndata 6\nstart\nM 644 inline .gitignore\ndata 8\n*.cache\n"
        files += self.reuse.files() + self.setup.files() + self.weakened.files()
        files += self.changed_checks.files()
        start = f"commit refs/heads/main\ncommitter T <t@t> 1 +0000\ndata 6\nStart\n{files}"
        self.git(self.origin, "fast-import", "--quiet", stdin=start)
        settings = ("maintenance.auto=false", f"commit.gpgSign={self.options.signs}")
        for machine in self.machines:
            options = (f"--config={setting}" for setting in settings)
            self.git(self.folder, "clone", "-q", *options, "origin.git", str(machine.clone))
        if self.options.route == "forge":
            front, logs = (SimpleNamespace(url=f"https://{n}.invalid") for n in ("forge", "logs"))
            self.site = GitHubSite(self.origin, front, logs, page_size=100, validates=False)
            self.site.protect(self.options.approvals, is_strict=self.options.is_strict)
            self.forge = Forge.draw(self)

    async def _leave_work(self):
        host, ids = self.machines[0].host, {}
        self.log("night", f"seed {self.seed}: {self.options}")
        if self.options.has_gate:
            await host.do("gate_add", name="read", human=True)
        for task in self.planned:
            priority = ["priority", str(self.random.randrange(1, 4))]
            after = [ids[title] for title in task.after]
            made = await self.create(task.title, priority, after=after)
            ids[task.title], self.tasks[made["id"]] = made["id"], task
            self.log("night", str(task))
        await self.reviews.add_gates(host)
        await self.models.name_rungs(host)
        await self.goal.state()
        await self.reverts.state()

    async def create(self, title, *fields, **options):
        options |= {**self.setup.place, "set": [*self.setup.retries, *fields]}
        return await self.machines[0].host.do("create", title=title, **options)

    # -- processes ------------------------------------------------------------------------------

    async def _keep_running(self, machine, arguments):
        """Start a command, and again whenever it has ended, as a service manager would."""
        arguments = self.setup.bare(self.project.bare(arguments))
        arguments = self.push_rates.command(self.stacks.command(arguments))
        while True:
            while machine.ills["down"] or machine.host.calls is None:  # noqa: ASYNC110
                await trio.sleep(1)
            await self.run_command(machine, arguments)
            await self.pause(5, 40)

    async def run_command(self, machine, arguments):
        variables = {"MESH_HOME": str(machine.host.home), "XDG_CACHE_HOME": str(machine.cache)}
        variables |= {"GH_TOKEN": self.site.token(self.forge.user)} if self.site else {}
        name = f"{machine.name}.{'review' if '--checks' in arguments else arguments[0]}"
        process = self.new_process(name, machine, {**os.environ, **variables})
        self.log(name, f"starts: mesh {' '.join(arguments)}")
        self.clock.start(partial(self._command, process, arguments), process)
        await process.ended.wait()
        machine.processes.remove(process)

    def _command(self, process, arguments):
        code = main._run(App(), arguments)
        self.log(process.name, f"exits with {code}")
        self.judge.on_exit(process, code)
        self.clock.in_loop(process.kill)

    # -- for the other parts --------------------------------------------------------------------

    def git_dates(self):
        date = f"{self.clock.wall():.0f} +0000"
        return {"GIT_AUTHOR_DATE": date, "GIT_COMMITTER_DATE": date}

    def git(self, folder, *arguments, stdin="", may_fail=False):
        """Run git outside the simulated processes, untouched by any fault."""

        def run():
            result = Git(folder).run(*arguments, stdin=stdin)
            assert may_fail or result.code == 0, (arguments, result)
            return result.output.strip()

        return self.clock.in_loop(run)

    def printed(self, who, line):
        self.log(who, f"| {line}")
        if re.search("internal error|Traceback", line):
            self.violate("no command has an internal error", line)

    def log(self, who, text):
        if self.violation is None:
            text = text.replace(f"{self.folder}/", "")
            # The name of a check's folder is derived from the clone's path.
            text = re.sub(r"checks/\w+-", "checks/-", text)
            for key, task in self.tasks.items():
                text = re.sub(f"{key[:8]}({key[8:]})?(  {task.title})?", task.title, text)
            super().log(who, text)
