"""The trial run: what a worker and its lander will do first, while their user is watching."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from string import Template
from typing import Final

import click
from attrs import define, evolve, field

from cli.app import App, printable
from cli.client.repository import linked_project
from cli.coding_agents.mesh_command import mesh_command
from cli.commands.work import connect, stop_signals
from cli.output.diagnostics import Finding
from mesh.core.errors import LocalError, MeshError
from mesh.worker import confinement
from mesh.worker.agents.driver import AGENTS, PROFILES, AgentDriver
from mesh.worker.agents.transcript import Launch
from mesh.worker.connection import Connection
from mesh.worker.forge.settings import withhold_tokens
from mesh.worker.git import local_files, preflight
from mesh.worker.git.leftovers import LANDING_LOCK
from mesh.worker.git.preparation import throwaway
from mesh.worker.git.remote import DEFAULT_REMOTE, VIA_MESH
from mesh.worker.git.repository import Busy, Repository
from mesh.worker.git.worktree import name_files
from mesh.worker.landing.lander import Lander
from mesh.worker.landing.merge import Merger
from mesh.worker.landing.settings import GitSettings
from mesh.worker.programs import find_program
from mesh.worker.project.clone import CloneSettings
from mesh.worker.project.file import PATH
from mesh.worker.protocols import Fault, Outcome
from mesh.worker.sandbox.sandbox import Sandbox
from mesh.worker.sandbox.setup import confining, open_sandbox
from mesh.worker.sandbox.toolchains import TOOLCHAINS
from mesh.worker.sandbox.versions import differences
from mesh.worker.setup import by_products
from mesh.worker.setup.login import try_agent
from mesh.worker.setup.server import Target, find_protection, find_target
from mesh.worker.shell import ShellResult, mask

#: The end of a failed command's output that is shown.
_OUTPUT_LINES_MAX: Final = 30
#: More by-products than this need a pattern from a person. A guess.
_BY_PRODUCTS_MAX: Final = 40
_NOT_FOUND: Final = 127
_LOGINS: Final = {
    "claude": "claude auth login",
    "codex": "codex login",
    "gemini": "gemini, then /auth",
    "opencode": "opencode auth login",
}


@define
class Trial:
    """The *findings* of a trial run, and the hosts that its failed steps were *refused*."""

    findings: list[Finding] = field(factory=list)
    refused: list[str] = field(factory=list)


def run_trial(app: App, may_ignore: Callable[[Sequence[str]], bool] = lambda _: False) -> Trial:
    """
    Try the current clone's settings. The node must be running.

    *may_ignore* gets the patterns of the files that the commands leave, and says whether git
    ignores them now.
    """
    connection, repository = connect(app, "trial"), Repository.open(Path.cwd())
    run = _Run(app, connection, repository, CloneSettings.read(repository.top))
    with ExitStack() as resources:
        resources.enter_context(stop_signals(connection.stopping))
        patterns = run.steps(resources)
    if connection.stopping.is_set():
        raise LocalError("the trial run was interrupted", hint="to repeat it: mesh doctor")
    # Only here, where Ctrl-C ends a question.
    if patterns and (len(patterns) > _BY_PRODUCTS_MAX or not may_ignore(patterns)):
        found = f"the commands create files that would land with each task: {name_files(patterns)}"
        run.add(Finding("ignored", False, found, "add them to .gitignore, and push that"))
    return run.trial


@define
class _Run:
    app: App
    connection: Connection
    repository: Repository
    settings: CloneSettings
    trial: Trial = field(factory=Trial)
    sandbox: Sandbox | None = None

    def add(self, finding: Finding) -> None:
        self.trial.findings.append(finding)

    def add_error(self, name: str, error: MeshError, otherwise: str = "") -> None:
        remedy = "; ".join(filter(None, (error.hint, otherwise)))
        self.add(Finding(name, False, error.message, remedy or "remove that cause"))

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Turn an error of the block into the finding *name*."""
        try:
            yield
        except MeshError as error:
            self.add_error(name, error)

    def steps(self, resources: ExitStack) -> list[str]:
        """Run the steps that can run; return the patterns of the by-products."""
        try:
            lander = self._lander(resources)
            target = self._target(lander)
        except MeshError as error:
            self.add_error("git", error)
            return []
        try:
            self._confine(resources)
        except MeshError as error:
            # There is no fallback to running the repository's code unconfined.
            self.add_error("sandbox", error, "to work unconfined: git config mesh.sandbox false")
            return []
        patterns: list[str] = []
        with self.step("forge"):
            self._forge(target)
        if self.settings.value("pull-request") and self.sandbox is None:
            withhold_tokens()
        with self.step("check"), self._merger(lander, target.tip) as merger:
            patterns = self._check(merger, target)
        if not self.connection.stopping.is_set():
            with self.step("agent"):
                self._agent(lander, target.tip)
        return patterns

    def _lander(self, resources: ExitStack) -> Lander:
        text, connection = self.settings.text, self.connection
        git = GitSettings(
            branch=text("target"),
            check=text("check"),
            via=text("via"),
            setup=text("setup"),
            services=self.settings.services,
            check_timeout=int(str(self.settings.value("check-timeout"))),
        )
        shell = resources.enter_context(closing(git.shell(connection.stopping, connection.clock)))
        return git.lander(self.repository, shell)

    def _target(self, lander: Lander) -> Target:
        via = self.settings.text("via") or DEFAULT_REMOTE
        target = find_target(self.repository, via, lander.remote.branch)
        with self.step("git"):
            preflight.check_lander(lander.remote, self.connection, self.app.warning)
            state = "is offline" if target.trouble else "accepts this machine's login for pushes"
            found = "commits travel through the mesh" if via == VIA_MESH else f"{via} {state}"
            self.add(Finding("git", True, found))
        return target

    def _confine(self, resources: ExitStack) -> None:
        settings, top, wrap = self.settings, self.repository.top, self.settings.text("wrap")
        if not (wrap or settings.value("sandbox")):
            self.add(Finding("sandbox", True, "off: commands run with your files and credentials"))
            return
        agent = settings.text("agent")
        self.sandbox = open_sandbox(
            self.connection.home,
            top,
            wrap=wrap,
            login=AGENTS[agent].login if agent else None,
            words=settings.agent_words,
        )
        resources.callback(confinement.enforce, confinement.UNCONFINED)
        resources.enter_context(confining(self.sandbox, top))
        for warning in differences(top):
            self.app.warning(warning)
        self.add(Finding("sandbox", True, f"commands run in {wrap}" if wrap else "it confines"))

    def _forge(self, target: Target) -> None:
        protection = find_protection(self.repository, target, self.settings)
        if protection is None:
            return
        uses_pulls = bool(self.settings.value("pull-request"))
        if protection.is_protected is None:
            if uses_pulls:
                reason = protection.why_unknown
                self.app.warning(
                    f"nothing lands unless another machine opens the pull requests, since {reason}"
                )
        elif protection.is_protected and not uses_pulls:
            # Its rules may exempt this user, and only a push would tell.
            self.app.warning(
                f"{target.branch} is protected on {protection.site}; unless you may push to it, "
                f"add pull-request = true to {PATH}, and run `mesh setup`"
            )
        else:
            way = "through pull requests" if uses_pulls else "directly"
            self.add(Finding("forge", True, f"tasks land {way} on {protection.site}"))

    @contextmanager
    def _merger(self, lander: Lander, tip: str) -> Iterator[Merger]:
        """Yield the lander's own worktree, or a temporary one while a lander uses that."""
        with ExitStack() as held:
            try:
                held.enter_context(self.repository.lock(LANDING_LOCK, wait=False))
                merger = held.enter_context(closing(lander.open_merger(0)))
            except Busy:
                worktree = held.enter_context(throwaway(self.repository, tip))
                merger = evolve(lander.open_merger(0), worktree=worktree)
            yield merger

    def _check(self, merger: Merger, target: Target) -> list[str]:
        if merger.check is None:
            found = "there is none, so tasks would land untested"
            remedy = f'add check = "COMMAND" to {PATH}; "true" lands everything'
            self.add(Finding("check", False, found, remedy))
            return []
        place, began_s = f"{target.branch} ({target.tip[:8]})", self.connection.clock.now()
        self.app.note(printable(f"running the set-up command and the check on {place}…"))
        run = merger.run_check(target.tip)
        is_check = run.command == merger.check
        if merger.setup and is_check:
            self.add(Finding("setup", True, f"`{mask(merger.setup)}` succeeds"))
        if run.has_failed:
            self._failed("check" if is_check else "setup", run, place)
            return []
        took_s = self.connection.clock.now() - began_s
        self.add(
            Finding("check", True, f"`{mask(run.command)}` passes on {place}, in {took_s:.0f} s")
        )
        if changed := merger.worktree.git.paths("diff", "--name-only", "--ignore-submodules"):
            self.app.warning(
                f"the commands change {name_files(changed)}, which would land with each task; "
                "commit that change, or use commands that leave the files alone"
            )
        return by_products.patterns_in(merger.worktree)

    def _failed(self, name: str, run: ShellResult, place: str) -> None:
        lines = click.unstyle(run.output).strip().splitlines()
        self.app.note(printable("\n".join(f"  | {line}" for line in lines[-_OUTPUT_LINES_MAX:])))
        found, edit = f"`{mask(run.command)}` {run.ending} on {place}", f"correct {name} in {PATH}"
        if hosts := self._refusal():
            remedy = f"{hosts}; or add that to hosts in {PATH}"
        elif run.code is None:
            remedy = f"raise check-timeout in {PATH}; if it waits for input or changes, {edit}"
        elif run.code == _NOT_FOUND:
            found += f": {lines[-1]}" if lines else ""
            remedy = f"install the program that is missing, and put it on PATH; or {edit}"
        else:
            remedy = f"push a fix to the target, or {edit}"
            names = (name for row in TOOLCHAINS for name in row.version_files.split())
            for pin in (name for name in names if (self.repository.top / name).exists()):
                remedy += f"; check that the version in {pin} is the one on PATH"
            if self.sandbox is not None:
                remedy += (
                    f"; if it passes unconfined, see what it lacks with `mesh sandbox -- sh -c "
                    f"{shlex.quote(mask(run.command))}`, and allow that under [sandbox]"
                )
        self.add(Finding(name, False, found, remedy))

    def _refusal(self) -> str | None:
        """Return the remedy for the hosts that the current step was refused, if there are any."""
        hosts = list(map(str, self.sandbox.unlisted)) if self.sandbox else []
        self.trial.refused += [host for host in hosts if host not in self.trial.refused]
        if not hosts:
            return None
        return (
            f"the sandbox refused {', '.join(hosts)}; if that is the cause: git config --add "
            f"mesh.allowHost {shlex.quote(' '.join(hosts))}"
        )

    def _agent(self, lander: Lander, tip: str) -> None:
        name, words = self.settings.text("agent"), self.settings.agent_words
        if name is None or not (words or name in PROFILES):
            remedy = (
                f"install one of {', '.join(PROFILES)}; or name another: mesh setup --agent custom "
                "-- COMMAND"
            )
            self.add(Finding("agent", False, "no coding agent was found", remedy))
            return
        find_program(name if name in PROFILES else words[0])
        lack = self.sandbox.lack() if self.sandbox else None
        if self.sandbox is not None:
            self.sandbox.unlisted.clear()
        program, *home = shlex.split(mesh_command(self.app))
        server = (program, *(() if self.sandbox else home), "mcp")
        model = next(iter(self.settings.entries(f"models.{name}.implement")), None)
        driver = AgentDriver(AGENTS[name], Launch(model, server, arguments=words), Template(""))
        session, process = self.connection.session, self.connection.process.text()
        seat = confinement.Seat(session, process, linked_project() or "/")
        with throwaway(self.repository, tip) as worktree:
            local_files.copy_in(worktree)
            report = try_agent(driver, worktree.folder, seat, lander.shell)
        if report.outcome is Outcome.DONE:
            found = (
                f"{name} answers" if name in PROFILES else f"{words[0]} is there; it was not run"
            )
            self.add(Finding("agent", True, found))
            return
        remedies = {
            Fault.LOGIN: lack or f"log in: {_LOGINS.get(name)}",
            Fault.QUOTA: "its login works; wait for its quota, or use another account",
            Fault.CAPACITY: "its provider is overloaded; try again later: mesh doctor",
            Fault.MODEL: f"name another model under [models.{name}] in {PATH}",
        }
        known = remedies.get(report.fault) if report.fault else None
        by_hand = (
            f"run it by hand: mesh sandbox {f'--agent {name} ' * (name in PROFILES)}-- COMMAND"
        )
        self.add(
            Finding("agent", False, mask(report.text), known or lack or self._refusal() or by_hand)
        )
