"""The trial run: what a worker and its lander will do first, while their user is watching."""

from __future__ import annotations

import os
import shlex
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path
from string import Template
from typing import Final

import click
from attrs import define, evolve, field

from cli.app import App
from cli.client.repository import linked_project
from cli.coding_agents.mesh_command import mesh_command
from cli.commands.clone_setup.checking import check_worktree, confined, git_settings
from cli.commands.work import connect, stop_signals
from cli.output.diagnostics import Finding
from mesh.core.errors import LocalError, MeshError
from mesh.core.excerpts import last_lines
from mesh.core.visible_text import printable
from mesh.observe.masking import MaskedStream, Masker
from mesh.runs.outcomes import Fault, Outcome, Report
from mesh.worker.agents.driver import AGENTS, PROFILES, AgentDriver
from mesh.worker.agents.payers import who_pays
from mesh.worker.agents.transcript import Launch
from mesh.worker.confinement import Seat
from mesh.worker.connection import Connection
from mesh.worker.forge.settings import withhold_tokens
from mesh.worker.git.clones.committed_files import Files
from mesh.worker.git.clones.repository import Repository
from mesh.worker.git.remotes import preflight
from mesh.worker.git.remotes.remote import DEFAULT_REMOTE, VIA_MESH
from mesh.worker.git.worktrees import copies, ignored_files, local_files
from mesh.worker.git.worktrees.preparation import throwaway
from mesh.worker.git.worktrees.worktree import name_files
from mesh.worker.landing.lander import Lander
from mesh.worker.landing.merge import Merger
from mesh.worker.programs import find_program
from mesh.worker.project.clone import CloneSettings
from mesh.worker.project.file import PATH
from mesh.worker.sandbox.sandbox import Sandbox
from mesh.worker.sandbox.srt import Srt
from mesh.worker.sandbox.toolchains import TOOLCHAINS
from mesh.worker.sandbox.versions import differences
from mesh.worker.setup import by_products, diagnosis
from mesh.worker.setup.ci import read_ci
from mesh.worker.setup.draft import DRAFT_S_MAX
from mesh.worker.setup.login import try_agent
from mesh.worker.setup.omissions import Reason
from mesh.worker.setup.server import Target, find_protection, find_target
from mesh.worker.setup.survey import Addition, Survey
from mesh.worker.shell import Shell, ShellResult, mask

#: The end of a failed command's output that a draft's agent gets.
_OUTPUT_CHARACTERS_MAX: Final = 6_000
#: More by-products than this need a pattern from a person. A guess.
_BY_PRODUCTS_MAX: Final = 40
_SLACK_S: Final = 15
_NOT_FOUND: Final = 127
_LOGINS: Final = {
    "claude": "claude auth login",
    "codex": "codex login",
    "gemini": "export GEMINI_API_KEY, and choose it with /auth; personal Google logins have ended",
    "opencode": "opencode auth login",
}


@define
class Trial:
    """
    The *findings* of a trial run.

    Attributes:
        refused: The hosts that its failed steps were refused.
        cannot_listen: Whether a step has failed for want of `local-binding`.
        failed: The proposal's additions that fail alone, each with the reason.
        failed_again: The same of the additions that an earlier set-up had dropped.
        doubts: What a check that passes would miss.
        output: The end of a failed step's output.
    """

    findings: list[Finding] = field(factory=list)
    refused: list[str] = field(factory=list)
    cannot_listen: bool = False
    failed: dict[Addition, Reason] = field(factory=dict)
    failed_again: dict[Addition, Reason] = field(factory=dict)
    doubts: list[str] = field(factory=list)
    output: str = ""

    @property
    def failures(self) -> set[str]:
        return {finding.check for finding in self.findings if not finding.ok}


def ask_agent(app: App, prompt: str) -> Report:
    """Return the agent's answer in a throwaway worktree of the target. It is always confined."""
    connection = connect(app, "draft")
    repository = Repository.open(Path.cwd())
    run = _Run(app, connection, repository, CloneSettings.read(repository.top))
    with stop_signals(connection.stopping), ExitStack() as resources:
        lander = run.lander(resources)
        tip = find_target(repository, lander.remote.via, lander.remote.branch).tip
        run.sandbox = resources.enter_context(confined(connection.home, repository, run.settings))
        return run.request(lander, tip, partial(try_agent, prompt=prompt, limit_s=DRAFT_S_MAX))


def run_trial(
    app: App,
    may_ignore: Callable[[Sequence[str]], bool] = lambda _: False,
    survey: Survey | None = None,
    *,
    breaks: bool = False,
    retried: Sequence[Addition] = (),
) -> Trial:
    """
    Try the current clone's settings, which *survey* may have proposed. The node must be running.

    *may_ignore* gets the patterns of the files that the commands leave, and says whether git
    ignores them now. With *breaks*, a check that passes is tried on broken files too. After such a
    check, each of the *retried* additions, which it lacks, is run alone.
    """
    connection = connect(app, "trial")
    repository = Repository.open(Path.cwd())
    settings = CloneSettings.read(repository.top)
    run = _Run(app, connection, repository, settings, survey, breaks, retried)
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


@contextmanager
def _showing(shell: Shell) -> Iterator[None]:
    """Print the output of the block's commands as it arrives, without secrets."""
    stream = MaskedStream(Masker(os.environ))

    def show(text: str) -> None:
        for line in click.unstyle(text).splitlines():
            with suppress(OSError):
                print(printable(f"  | {line}"), file=sys.stderr, flush=True)

    shell.listener = lambda text: show(stream.feed(text))
    try:
        yield
    finally:
        shell.listener = None
        show(stream.flush())


@define
class _Run:
    app: App
    connection: Connection
    repository: Repository
    settings: CloneSettings
    survey: Survey | None = None
    breaks: bool = False
    retried: Sequence[Addition] = ()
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
            lander = self.lander(resources)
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
        with self.step("check"), check_worktree(lander, target.tip) as merger:
            patterns = self._check(merger, target)
        # Without the failed additions, the trial is run again.
        if not (self.connection.stopping.is_set() or self.trial.failed):
            with self.step("agent"):
                self._agent(lander, target.tip)
        return patterns

    def lander(self, resources: ExitStack) -> Lander:
        git = git_settings(self.settings)
        connection = self.connection
        shell = resources.enter_context(closing(git.shell(connection.stopping, connection.clock)))
        return git.lander(self.repository, shell)

    def _target(self, lander: Lander) -> Target:
        via = self.settings.text("via") or DEFAULT_REMOTE
        target = find_target(self.repository, via, lander.remote.branch)
        is_known = self.repository.resolve(f"refs/remotes/{via}/{target.branch}")
        if not (is_known or target.trouble or via == VIA_MESH):
            self.app.warning(
                f"the target {target.branch} does not exist on {via}, so the first landing creates "
                f"it; if the name is a mistake, correct target in {PATH}"
            )
        with self.step("git"):
            preflight.check_lander(lander.remote, self.connection, self.app.warning)
            state = "is offline" if target.trouble else "accepts this machine's login for pushes"
            found = "commits travel through the mesh" if via == VIA_MESH else f"{via} {state}"
            self.add(Finding("git", True, found))
        return target

    def _confine(self, resources: ExitStack) -> None:
        settings = self.settings
        top = self.repository.top
        wrap = self.settings.text("wrap")
        if not (wrap or settings.wants_sandbox(is_for_agent=True)):
            self.add(
                Finding(
                    "sandbox",
                    True,
                    "off by mesh.sandbox: commands run with your files and credentials",
                )
            )
            return
        home = self.connection.home
        self.sandbox = resources.enter_context(confined(home, self.repository, settings))
        for warning in differences(top):
            self.app.warning(warning)
        self.add(Finding("sandbox", True, f"commands run in {wrap}" if wrap else "it confines"))

    def _forge(self, target: Target) -> None:
        protection = find_protection(self.repository, target, self.settings)
        if protection is None:
            return
        uses_pulls = bool(self.settings.value("pull-request"))
        is_unknown = protection.is_protected is None
        if doubt := protection.doubt(target.branch, self.settings):
            self.add_error("forge", doubt)
        elif is_unknown and uses_pulls:
            self.app.warning(
                "nothing lands unless another machine opens the pull requests, since "
                f"{protection.why_unknown}"
            )
        else:
            way = "through pull requests" if uses_pulls else "directly"
            self.add(Finding("forge", True, f"tasks land {way} on {protection.site}"))

    def _check(self, merger: Merger, target: Target) -> list[str]:
        if merger.check is None:
            found = "there is none, so tasks would land untested"
            remedy = f'add check = "COMMAND" to {PATH}; "true" lands everything'
            self.add(Finding("check", False, found, remedy))
            return []
        place = f"{target.branch} ({target.tip[:8]})"
        began_s = self.connection.clock.now()
        self.app.note(f"running the set-up command and the check on {place}…")
        files = Files.of(self.repository.git, target.tip)
        idle = diagnosis.idle_patterns(self.settings.entries("tests"), files)
        for warning in (*copies.warnings(self.repository), *idle):
            self.app.warning(warning)
        local_files.learn_secrets(self.repository, copies.listed(self.repository))
        with _showing(merger.shell):
            run = merger.run_check(target.tip)
        took_s = self.connection.clock.now() - began_s
        worktree = merger.worktree
        name = {merger.shell.services.start: "start", merger.check: "check"}.get(run.command)
        if merger.setup and name:
            self.add(Finding("setup", True, f"`{mask(merger.setup)}` succeeds"))
        if (start := merger.shell.services.start) and name == "check":
            self.add(Finding("start", True, f"`{mask(start)}` succeeds"))
        versions = read_ci(files, target.branch).versions
        for warning in diagnosis.other_versions(versions, merger.shell, worktree.folder):
            self.app.warning(warning)
        if run.has_failed:
            causes = list(diagnosis.neighbours(files, self.repository.top, run))
            self._failed(name or "setup", run, place, [*causes, *diagnosis.missing(worktree, run)])
        changed = diagnosis.changed_files(worktree)
        patterns = by_products.patterns_in(worktree)
        ignored_files.note_those_of_check(worktree)
        if self.survey and self.survey.added and (run.has_failed or changed):
            usual = evolve(merger, setup=" && ".join(self.survey.base.setup))
            self.trial.failed = self._try_alone(self.survey.added, usual, target.tip)
        if run.has_failed or self.trial.failed:
            return []
        found = f"`{mask(run.command)}` passes on {place}, in {took_s:.0f} s"
        self.add(Finding("check", True, found))
        if self.retried:
            self.trial.failed_again = self._try_alone(self.retried, merger, target.tip)
        # Tests of broken code often hang, which also counts as noticing it.
        hasty = evolve(merger.shell, timeout_s=min(2 * took_s + _SLACK_S, merger.shell.timeout_s))
        self._doubt(evolve(merger, shell=hasty), target.tip)
        return patterns

    def _try_alone(
        self, additions: Sequence[Addition], merger: Merger, tip: str
    ) -> dict[Addition, Reason]:
        with _showing(merger.shell):
            return diagnosis.failed_additions(additions, merger, tip, self._say)

    def _doubt(self, merger: Merger, tip: str) -> None:
        """Warn of what is wrong with a check that passes."""
        for doubt in diagnosis.unnoticed_damage(merger, tip, self._say) if self.breaks else ():
            self.trial.doubts.append(doubt)
            self.app.warning(doubt)

    def _say(self, text: str) -> None:
        self.app.note(text)

    def _failed(self, name: str, run: ShellResult, place: str, causes: list[str]) -> None:
        lines = click.unstyle(run.output).strip().splitlines()
        self.trial.output = last_lines("\n".join(lines), _OUTPUT_CHARACTERS_MAX)
        found = f"`{mask(run.command)}` {run.ending} on {place}"
        edit = f"correct {name} in {PATH}"
        sandbox = self.sandbox
        is_deaf = isinstance(sandbox, Srt) and sandbox.is_mac and not sandbox.allows_binding
        if isinstance(sandbox, Srt) and sandbox.is_mac:
            causes += diagnosis.shared_memory(run.output)
        if is_deaf and (name == "start" or diagnosis.CANNOT_LISTEN.search(run.output)):
            self.trial.cannot_listen = True
            causes.append(
                "commands may not listen; allow it: git config mesh.allowLocalBinding true"
            )
        elif sandbox is not None and (port := diagnosis.hidden_port(run.output)):
            causes.insert(0, port)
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
                    "; if it passes unconfined, see what it lacks with `mesh sandbox --as-check -- "
                    "COMMAND`, and allow that under [sandbox]"
                )
        self.add(Finding(name, False, found, "; otherwise, ".join((*causes, remedy))))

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

    def request(
        self, lander: Lander, tip: str, send: Callable[[AgentDriver, Path, Seat, Shell], Report]
    ) -> Report:
        name = str(self.settings.text("agent"))
        words = self.settings.agent_words
        program, *home = shlex.split(mesh_command(self.app))
        server = (program, *(() if self.sandbox else home), "mcp")
        model = next(iter(self.settings.entries(f"models.{name}.implement")), None)
        shared = self.settings.entries("sandbox.env")
        launch = Launch(model, server, arguments=words, shared_variables=shared)
        driver = AgentDriver(AGENTS[name], launch, Template(""))
        session = self.connection.session
        process = self.connection.process.text()
        seat = Seat(session, process, linked_project() or "/")
        with throwaway(self.repository, tip) as worktree:
            local_files.copy_in(worktree)
            return send(driver, worktree.folder, seat, lander.shell)

    def _agent(self, lander: Lander, tip: str) -> None:
        name = self.settings.text("agent")
        words = self.settings.agent_words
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
        payer, *advice = who_pays(AGENTS[name], self.repository.top) or [""]
        report = self.request(lander, tip, try_agent)
        if self.sandbox is not None:
            needless = AGENTS[name].login.needless_hosts
            self.sandbox.unlisted[:] = [h for h in self.sandbox.unlisted if str(h) not in needless]
        if report.outcome is Outcome.DONE:
            found = (
                f"{name} answers" if name in PROFILES else f"{words[0]} is there; it was not run"
            )
            self.add(Finding("agent", True, "; ".join(filter(None, (found, payer)))))
            for line in filter(None, (*advice, lack)):
                self.app.note(line)
            return
        if payer:
            self.app.note(payer)
        # The sandbox refuses a host with the status 403, which an agent takes for a bad login.
        refusal = self._refusal() if "the sandbox refused" in report.text else None
        remedies = {
            Fault.LOGIN: refusal or lack or f"log in: {_LOGINS.get(name)}",
            Fault.QUOTA: "its login works; wait for its quota, or use another account",
            Fault.CAPACITY: "its provider is overloaded; try again later: mesh doctor",
            Fault.MODEL: f"name another model under [models.{name}] in {PATH}",
        }
        known = remedies.get(report.fault) if report.fault else None
        option = f"--agent {name} " if name in PROFILES else ""
        by_hand = f"run it by hand: mesh sandbox {option}-- COMMAND"
        self.add(
            Finding("agent", False, mask(report.text), known or lack or self._refusal() or by_hand)
        )
