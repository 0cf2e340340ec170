"""The scripted programs that a worker starts: its agent, set-up and check."""

from __future__ import annotations

import json
import math
from functools import partial
from pathlib import Path

import trio
from attrs import define, field, frozen

from mesh.core.sessions import Process
from tests.nights.clone_setup import trial

#: The files whose presence fails the check, and those that fail only the forge's CI.
BREAKS_CHECK = "bad-"
BREAKS_CI = "red-"
_AGENTS = {"agent", "claude", "codex"}


@define(eq=False)
class Program:
    """Stands in for `SupervisedProcess`."""

    night: object
    argv: tuple
    folder: Path
    environment: dict
    stdin: bytes
    on_output: object
    leader = Process(1, "never")
    _printed: list = field(factory=list)
    _code: int | None = None
    _scope: trio.CancelScope = field(factory=trio.CancelScope)
    _news: object = None
    machine: object = None
    process: object = None
    #: What its session had been given before. `stdin` starts with it.
    earlier: bytes = b""

    def start(self):
        clock = self.night.clock
        self._news, self.process, self.machine = clock.event(), clock.process, clock.process.machine
        # The watchdog ends it with its worker.
        clock.process.scopes.append(self._scope)
        clock.in_loop(clock.nursery.start_soon, self._run)
        clock.in_loop(clock.nursery.start_soon, self.night.limits.watch, self)
        return self

    @property
    def is_running(self):
        return self._code is None and not self._scope.cancel_called

    async def _run(self):
        name = Path(self.argv[-1] if self.argv[0] == "sh" else self.argv[0]).name
        name = name.removeprefix("make ")
        script = {"check": check, "setup": setup, "reviewer": self.night.reviews.review}.get(
            name, partial(self.night.models.run, script=self.night.agent.run)
        )
        if self.environment.get("MESH_TASK_TITLE", "").startswith("Check: ") and name in _AGENTS:
            script = partial(self.night.models.run, script=self.night.reviews.review_as_agent)
        script = self.night.setup.services.script(self, name, script)
        with self._scope:
            await trio.lowlevel.checkpoint_if_cancelled()
            is_trial = self.process.name.endswith(".setup")
            self._code = await (trial if is_trial else self.night.project.script(self, script))(
                self
            )
            self._news.set()

    def print(self, line):
        self._printed.append(f"{line if isinstance(line, str) else json.dumps(line)}\n")
        self._news.set()

    def wait(self, timeout_s=1.0):
        self._news.wait(timeout_s)
        self._news.clear()
        while self._printed:
            self.on_output("stdout", self._printed.pop(0))
        return self._code is not None

    def terminate(self):
        self.night.clock.in_loop(self._scope.cancel)
        return -15 if self._code is None else self._code


@frozen
class CheckRun:
    """*cause* is why it failed: `code`, or an illness of the machine. None if it passed."""

    machine: str
    tree: str
    files: frozenset
    cause: str | None


async def setup(program):
    if program.machine.ills["no_registry"]:
        await program.machine.be_busy(1)
        program.print("503 Service Unavailable")
        return 1
    program.night.generated.install(program.folder)
    program.night.strays.install(program.folder)
    await program.machine.be_busy(1)
    return 0


def failures(night, folder):
    """Return what the check finds in *folder* on a healthy machine."""
    return [
        *night.generated.bad_files(folder),
        *night.weakened.failures(folder),
        *night.changed_checks.failures(folder),
    ]


async def check(program):
    night, folder, machine = program.night, program.folder, program.machine
    tree = night.git(folder, "rev-parse", "HEAD^{tree}")
    is_first = not any(run.tree == tree for run in night.checks)
    files = frozenset(path.name for path in folder.iterdir())
    broken = failures(night, folder)
    if night.options.setup and not (folder / "installed.cache").exists():
        night.violate("a check runs only after the set-up", folder.name)
    night.reuse.use(folder, f"check{len(night.trace)}")
    ills = ("no_tool", "hung_check", *["flaky"] * is_first)
    cause = next((ill for ill in ills if machine.ills[ill]), "code" if broken else None)
    if cause is not None:
        night.checks.append(CheckRun(machine.name, tree, files, cause))
    await machine.be_busy(math.inf if cause == "hung_check" else night.random.uniform(2, 8))
    if not folder.exists():
        night.checks.append(CheckRun(machine.name, tree, files, "no_folder"))
        program.print("getcwd: No such file or directory")
        return 1
    night.log(machine.name, f"check of {tree[:7]}: {cause or 'passed'} {' '.join(broken)}")
    if cause is None:
        night.checks.append(CheckRun(machine.name, tree, files, None))
    program.print("tool: not found" if cause == "no_tool" else f"{len(broken)} failed {broken}")
    return {None: 0, "no_tool": 127}.get(cause, 1)


@define
class Agent:
    """
    Does a task's work, with each of the task's flaws once.

    Attributes:
        at_fault: The machines and tasks whose latest run has earned a failed attempt.
    """

    night: object
    at_fault: set = field(factory=set)
    _used: set = field(factory=set)

    def _has_flaw(self, task, flaw):
        breaks_set_up = flaw == "breaks_check" and task.title in self.night.generated.titles
        is_due = (flaw in task.flaws or breaks_set_up) and (task.title, flaw) not in self._used
        self._used.add((task.title, flaw))
        return is_due

    async def run(self, program):
        night, ills = self.night, program.machine.ills
        key = program.machine.name, program.environment["MESH_TASK_ID"]
        night.goal.adopt(program)
        task = night.tasks.get(key[1])
        self.at_fault.discard(key)
        night.log(key[0], f"agent starts {key[1]}")
        if ills["no_model"] and program.argv[0] == "codex":
            while True:
                program.print({"type": "error", "message": "Reconnecting... waiting for network"})
                await trio.sleep(10)
        if ills["quota"] and program.argv[0] == "codex":
            night.models.refuse(program)
            return 1
        if ills["agent_login"] and program.argv[0] == "codex":
            message = "Your access token could not be refreshed. Please log out and sign in again."
            program.print({"type": "turn.failed", "error": {"message": message}})
            return 1
        if ills["hung_agent"]:
            self.at_fault.add(key)
            await trio.sleep_forever()
        await night.limits.loop(program)
        await night.costly.loop(program, task)
        if answer := await night.goal.answer(program) or await night.reverts.answer(program):
            self._answer(program, answer)
            return 0
        await (self._work(program, task) if task else self._repair(program))
        if task and night.strays.is_silent(program, task):
            self._answer(program, "I have begun.")
            return 0
        if task and self._has_flaw(task, "fails"):
            self.at_fault.add(key)
            self._answer(program, f"FAILED: {task.title} is too hard")
            return int(night.options.agent is None)
        self._answer(program, "DONE: wrote the file")
        return 0

    def _answer(self, program, text):
        self.night.models.answer(program, text)

    async def _repair(self, program):
        is_repair = program.environment["MESH_TASK_TITLE"].startswith("Fix the check")
        has_cause = any(kind == "broken_target" for _, kind, _ in self.night.faults) or any(
            run.cause not in {None, "code"} for run in self.night.checks
        )
        if is_repair and not has_cause:
            self.night.violate("no agent repairs a target for an outage", program.folder.name)
        await self.night.pause(2, 10)
        for path in program.folder.glob(f"{BREAKS_CHECK}main*"):
            path.unlink()

    async def _work(self, program, task):
        night, folder = self.night, program.folder
        for title in task.after:
            if not (folder / title).exists():
                night.violate(
                    "a task starts with its prerequisites' work", f"{task.title}: {title}"
                )
        night.reuse.use(folder, task.title)
        (folder / task.title).write_text("work\n")
        night.corrections.heed(program, task)
        if task.is_protected:
            (folder / "ci").mkdir(exist_ok=True)
            (folder / "ci" / task.title).write_text("work\n")
        await night.pause(1, 20)
        night.reviews.heed(program, task)
        night.weakened.heed(program, task)
        night.changed_checks.heed(program, task)
        night.refusals.heed(program, task)
        night.strays.heed(program, task)
        if b"Be warmer" in program.stdin:
            (folder / f"warm-{task.title}").touch()
        for flaw, prefix in (("breaks_check", BREAKS_CHECK), ("breaks_ci", BREAKS_CI)):
            if self._has_flaw(task, flaw):
                (folder / f"{prefix}{task.title}").write_text(task.title)
            else:
                (folder / f"{prefix}{task.title}").unlink(missing_ok=True)
        # Any agent resolves a conflict, by keeping the lines of both sides.
        lines = {*(folder / "shared").read_text().split("\n"), task.title * task.shares}
        (folder / "shared").write_text("".join(f"{s}\n" for s in sorted(lines) if s.isalnum()))
        if night.random.random() < 0.3 and not program.machine.ills["full_disk"]:
            night.git(folder, "add", "--all", may_fail=True)
            night.git(
                folder, "commit", "--no-gpg-sign", "-qm", f"Write {task.title}", may_fail=True
            )
