"""What `mesh setup` would do in a clone. Making the plan only fetches the target."""

from __future__ import annotations

import os
import shlex
import shutil
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from textwrap import indent

from attrs import define, evolve, field

from cli.app import App
from cli.client.repository import linked_project
from cli.commands.clone_setup.project import Project, find_project
from cli.commands.clone_setup.unattended import Unattended
from cli.commands.init import host_name
from cli.worker.agent_options import program_of, with_absolute_script
from mesh.core.errors import UsageError
from mesh.storage.errors import HomeMissing
from mesh.worker import outside
from mesh.worker.agents.driver import AGENTS, PROFILES
from mesh.worker.git.clones.committed_files import Files
from mesh.worker.git.clones.parts import patterns_of_tests
from mesh.worker.git.clones.repository import WORKTREES, Repository
from mesh.worker.git.remotes.remote import DEFAULT_REMOTE, VIA_MESH
from mesh.worker.programs import find_program
from mesh.worker.project import acceptance
from mesh.worker.project.acceptance import Grant
from mesh.worker.project.clone import CloneSettings
from mesh.worker.project.file import ENTRIES_MAX, PATH, Values, literal, parse, render
from mesh.worker.project.setting import Value
from mesh.worker.project.table import SETTINGS
from mesh.worker.setup import dropped, omissions
from mesh.worker.setup.omissions import Omission, Rank, Reason
from mesh.worker.setup.proposal import without_covered_hosts
from mesh.worker.setup.server import Target, find_protection, find_remote, find_target
from mesh.worker.setup.source import Source, choose_file
from mesh.worker.setup.survey import Addition, Survey


@define(kw_only=True)
class Plan:
    """
    The steps that are missing.

    Attributes:
        values: Those of the project file.
        origin: Where that file is, in words; None if it is a proposal.
        is_own_file: Whether the file is, or will be, a change in the user's checkout.
        agent: The agent and its arguments, if they are to be recorded.
        local: The settings to record in git's configuration, since the file lacks them.
        data: The file's content, unless the checkout has another that must not be replaced.
        survey: What has proposed the commands, unless someone has changed them.
        dropped: The additions that a trial run has dropped, and that the check still lacks.
        worktrees: Where a clone that has none yet will have its worktrees.
        found: What was found out, and what a person should know.
    """

    repository: Repository
    has_mesh: bool = False
    is_running: bool = False
    project: Project
    target: Target
    values: Values = field(factory=dict)
    origin: str | None = None
    is_own_file: bool = False
    agent: tuple[str, ...] = ()
    local: dict[str, str] = field(factory=dict)
    unattended: Unattended | None = None
    data: bytes | None = None
    survey: Survey | None = None
    dropped: dict[Addition, Reason] = field(factory=dict)
    worktrees: Path | None = None
    found: list[str] = field(factory=list)

    @property
    def writes_file(self) -> bool:
        return self.origin is None and self.is_own_file

    @property
    def is_generated(self) -> bool:
        """Whether the checkout's file is unpublished, and as `mesh setup` would write it."""
        path = self.repository.top / PATH
        return self.is_own_file and path.read_bytes() == render(self.values).encode()

    def new_survey(self) -> Survey:
        return Survey.of(Files.of(self.repository.git, self.target.tip), self.target.branch)

    @property
    def left_out(self) -> dict[str, Omission]:
        """The omissions of a proposal; of a person's file, only the dropped steps."""
        found = {it.name: Omission(why, rank=Rank.DROPPED) for it, why in self.dropped.items()}
        return found | self.survey.left_out if self.survey else found

    def all_omissions(self) -> dict[str, Omission]:
        """Return what a proposal would leave out, and those of its steps that the file lacks."""
        survey = self.survey or self.new_survey()
        absent = Omission(Reason.NOT_IN_FILE, "the check does not spell it out", Rank.SUITE)
        lacking = {
            addition.name: absent for addition in dropped.missing_from(self.values, survey.added)
        }
        return survey.left_out | lacking | self.left_out

    def grants(self) -> list[Grant]:
        return acceptance.grants(self.repository, self.values)

    def steps(self) -> Iterator[str]:
        """Yield each step in words; nothing if the clone is set up."""
        title = self.project.title
        if not self.has_mesh:
            yield (
                f"create the mesh {host_name()}. To use another machine's mesh instead, stop here; "
                "run `mesh invite` there, and `mesh join TICKET` here"
            )
        if not self.is_running:
            yield "start the node in the background, where it listens for the mesh's other members"
        if self.project.is_new:
            verb = "use" if self.project.id else "create"
            yield f"{verb} the project {title}, with a review gate and judged goals"
        if not self.project.is_linked or self.project.id != linked_project():
            yield f"link this clone to the project {title}"
        if self.unattended:
            yield str(self.unattended)
        for name, value in self.local.items():
            yield f"set {SETTINGS[name].git_key} to {value} in this clone's git config"
        if self.agent:
            yield f"have `mesh work` run the agent {shlex.join(self.agent)} (git config mesh.agent)"
        yield from self._file_step()

    def _file_step(self) -> Iterator[str]:
        if self.worktrees:
            yield f"keep the worktrees of tasks and checks in {self.worktrees}"
        text = indent(render(self.values), "    ").rstrip()
        if self.writes_file:
            yield f"write {PATH}, without committing it, and run its commands:\n\n{text}\n"
        elif not acceptance.is_set_up(self.repository):
            yield f"accept {self.origin or 'these settings'}, and run its commands:\n\n{text}\n"
        elif grants := self.grants():
            changes = "".join(f"    {grant}\n" for grant in grants)
            yield f"accept these changes of {self.origin or 'the settings'}:\n\n{changes}"


def make_plan(app: App, repository: Repository, agent: str | None, words: Sequence[str]) -> Plan:
    """Raises UsageError for a wrong agent or project file, and Precondition for a wrong clone."""
    repository.full_identity()
    settings = CloneSettings.read(repository.top)
    found = list[str]()
    chosen = _choose_agent(settings, agent, words, found)
    target, source = _find_file(repository, settings)
    plan = Plan(
        repository=repository,
        project=Project(repository.top.name),
        target=target,
        agent=chosen,
        found=found,
    )
    with suppress(HomeMissing):
        status = app.call("status")
        plan.has_mesh, plan.is_running = True, status["running"]
        plan.project = find_project(app, repository, status["node_id"])
    place = "through the mesh" if target.via == VIA_MESH else f"on {target.via}"
    found += filter(None, (f"target: {target.branch}, {place}", target.trouble, source.note))
    if source.data is None:
        _propose(plan, settings)
    else:
        plan.origin = PATH if source.is_own else f"{PATH} of {target.branch}"
        plan.values = parse(source.data, plan.origin)
        plan.is_own_file, plan.data = source.is_own, None if source.note else source.data
        _recognise_proposal(plan)
        _recall_dropped(plan)
    plan.found += omissions.listing(plan.left_out)
    if not (repository.is_set_up or os.path.lexists(repository.top / WORKTREES)):
        plan.worktrees = outside.choose(repository.top)
    _compare_with_clone(plan, evolve(settings, project=plan.values))
    return plan


def _compare_with_clone(plan: Plan, settings: CloneSettings) -> None:
    """Add what the clone needs besides the file, and say where it overrides the file."""
    if settings.text("target") is None:
        plan.local["target"] = plan.target.branch
    if plan.target.via != (settings.text("via") or DEFAULT_REMOTE):
        plan.local["via"] = plan.target.via
    for name, value in plan.values.items():
        if (own := settings.value(name)) is not None and own != value:
            key = SETTINGS[name].git_key
            plan.found.append(f"git config {key} takes precedence here: {name} = {literal(own)}")


def _find_file(repository: Repository, settings: CloneSettings) -> tuple[Target, Source]:
    """Return the target and its file. A file on the default branch may name another target."""

    def fetched(values: Values | None) -> Target:
        layered = evolve(settings, project=values)
        via = layered.text("via") or find_remote(repository)
        return find_target(repository, via, layered.text("target"))

    target = fetched(settings.project)
    source = choose_file(repository, target.tip)
    if source.data is not None:
        values = parse(source.data, PATH if source.is_own else f"{PATH} of {target.branch}")
        named = (values.get("target", target.branch), values.get("via", target.via))
        if named != (target.branch, target.via):
            target = fetched(values)
            if not source.is_own and (own := choose_file(repository, target.tip)).data:
                source = own
    return target, source


def commands_of(survey: Survey) -> dict[str, Value]:
    found = {"setup": survey.proposal.setup, "check": survey.proposal.check}
    return {name: " && ".join(commands) for name, commands in found.items() if commands}


def _recognise_proposal(plan: Plan) -> None:
    """Treat a file as a proposal if an earlier set-up has ended before it could try its steps."""
    if plan.is_generated:
        survey = plan.new_survey()
        own = {name: plan.values[name] for name in ("setup", "check") if name in plan.values}
        if commands_of(survey) == own:
            plan.survey = survey
            plan.found += survey.notes()


def _recall_dropped(plan: Plan) -> None:
    if reasons := dropped.recorded(plan.repository):
        missing = dropped.missing_from(plan.values, (plan.survey or plan.new_survey()).added)
        plan.dropped = {it: reasons[it.name] for it in missing if it.name in reasons}


def _propose(plan: Plan, settings: CloneSettings) -> None:
    repository = plan.repository
    target = plan.target
    survey = plan.survey = plan.new_survey()
    proposal = survey.proposal
    plan.found += [f"built with: {', '.join(proposal.tools) or 'nothing known'}", *survey.notes()]
    protection = find_protection(repository, target, settings)
    if protection and protection.is_protected is None:
        # Before anything is saved, with which a worker could push past the forge's rules.
        if doubt := protection.doubt(target.branch, settings):
            raise doubt
    elif protection:
        state = "protected" if protection.is_protected else "not protected"
        plan.found.append(f"forge: {protection.site}; {target.branch} is {state}")
    if target.via == VIA_MESH:
        plan.found.append("without a git server, every member of the mesh can read the repository")
    values: dict[str, Value | None] = {
        "target": target.branch,
        **commands_of(survey),
        "env": survey.variables,
        "tests": patterns_of_tests(survey.files)[:ENTRIES_MAX],
        "via": VIA_MESH if target.via == VIA_MESH else None,
        "pull-request": bool(protection and protection.is_protected),
        "sandbox": True,
        "sandbox.hosts": tuple(without_covered_hosts(proposal.hosts)),
    }
    # Parsing validates what has come from the repository's files.
    plan.values = parse(render({name: value for name, value in values.items() if value}))
    # A second copy would be in the way of `git pull`, and one from a task must not be replaced.
    plan.is_own_file = not (plan.project.is_foreign or os.path.lexists(repository.top / PATH))
    if plan.project.is_foreign:
        plan.found.append(
            f"{target.branch} has no {PATH} yet; push it from the machine that created the project"
        )


def _choose_agent(
    settings: CloneSettings, agent: str | None, words: Sequence[str], found: list[str]
) -> tuple[str, ...]:
    """Return the agent and its arguments; nothing if the clone has them, or there is none."""
    if agent is None:
        installed = [] if settings.text("agent") else list(filter(shutil.which, PROFILES))
        if installed[1:]:
            found.append(f"installed agents: {', '.join(installed)}; choose with --agent NAME")
        return tuple(installed[:1])
    if agent not in AGENTS:
        raise UsageError(f"{agent!r:.60} is not an agent", hint=f"use one of {', '.join(AGENTS)}")
    if agent not in PROFILES:
        # `mesh work` may be started in another folder.
        words = with_absolute_script(words)
    find_program(program_of(agent, words, "setup"))
    is_recorded = (agent, tuple(words)) == (settings.text("agent"), settings.agent_words)
    return () if is_recorded else (agent, *words)
