"""The options of `mesh work` that concern coding agents."""

from __future__ import annotations

import os
import shlex
import shutil
import threading
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import click
from attrs import fields_dict, frozen

from cli.app import App
from cli.coding_agents.mesh_command import mesh_command
from cli.worker.setting_options import clone_settings, setting_options
from cli.worker.shown_settings import ShownSetting, settings_text
from mesh.core.errors import UsageError
from mesh.storage.errors import HomeMissing
from mesh.worker.agents.driver import AGENTS, PROFILES, AgentDriver
from mesh.worker.agents.goal_workspace import GoalWorkspace, goal_prompt
from mesh.worker.agents.models import Choice, Ladder, Models, Role
from mesh.worker.agents.prompt import TEMPLATE_PATH, load_template, render
from mesh.worker.agents.reserve import Reserve
from mesh.worker.agents.reviewing import ReviewWorkspace
from mesh.worker.agents.sessions import Sessions
from mesh.worker.agents.transcript import Launch
from mesh.worker.confinement import is_confined
from mesh.worker.git.attempts.workspace import GitWorkspace
from mesh.worker.programs import find_program
from mesh.worker.project.clone import CloneSettings
from mesh.worker.project.setting import Group
from mesh.worker.protocols import Workspace
from mesh.worknode.syntax.text import parse_duration

#: Agents print nothing while a command runs, and Claude Code lets one take ten minutes.
STALL_S_DEFAULT: Final = 1_800


_OPTIONS: Final[tuple[Callable[[Any], Any], ...]] = (
    setting_options(Group.AGENTS),
    click.option(
        "--model",
        metavar="NAME",
        help="Have the coding agent use this model. Default: that of --role, or the project's.",
    ),
    click.option(
        "--escalate",
        multiple=True,
        metavar="NAME",
        help="Move a task up to this model after a failure of its own. Repeatable.",
    ),
    click.option(
        "--prompt",
        type=click.Path(path_type=Path),
        metavar="FILE",
        help=f"Build the agent's prompt from this template. Default: {TEMPLATE_PATH}, if any.",
    ),
    click.option(
        "--dry-run",
        is_flag=True,
        help="Show each setting's source, the agent's command and the next prompt, and exit.",
    ),
)


def agent_options[Command: Callable[..., Any]](command: Command) -> Command:
    """Add the click options for coding agents, such as --agent and --model, to *command*."""
    for option in reversed(_OPTIONS):
        command = option(command)
    return command


def stall_seconds(stall: str | None, agent: str | None) -> int | None:
    """Return for how long a command may be silent; None for ever."""
    if stall is None:
        return STALL_S_DEFAULT if agent else None
    return parse_duration(stall) or None


@frozen(kw_only=True)
class AgentOptions:
    """The parsed options of `mesh work` that select and configure a coding agent."""

    agent: str | None
    model: str | None
    escalate: tuple[str, ...]
    fallback: tuple[str, ...]
    reserve: int | None
    prompt: Path | None
    paid_credits: bool
    stall: str | None
    dry_run: bool

    @classmethod
    def take(cls, options: dict[str, Any]) -> AgentOptions:
        """Remove the coding agent options from click's keyword arguments, and return them."""
        return cls(**{name: options.pop(name) for name in fields_dict(cls)})

    @property
    def stall_s(self) -> int | None:
        return stall_seconds(self.stall, self.agent)

    @property
    def fallbacks(self) -> tuple[Choice, ...]:
        return fallbacks_of(self.agent, self.fallback) if self.agent else ()

    @property
    def other_agents(self) -> list[str]:
        return Models(self.agent or "", fallbacks=self.fallbacks).agents[1:]

    def check(self, arguments: Sequence[str]) -> None:
        """
        Raise an error if the options of `mesh work` conflict or its program is not installed.

        A known coding agent is refused as a task command, without --agent.
        """
        self._check_models(arguments)
        if self.agent is not None:
            program = program_of(self.agent, arguments, "work")
            if not self.dry_run:
                find_program(program)
            return
        if not arguments:
            raise UsageError(
                "no command was given to run for each task",
                hint="set this clone up with `mesh setup`; or add --agent NAME, or -- COMMAND",
            )
        if "reserve" in clone_settings().typed:
            raise UsageError(
                "--reserve needs --agent, since a command reports no allowance",
                hint="add --agent claude or --agent codex",
            )
        if self.model or self.prompt or self.dry_run:
            raise UsageError(
                "--model, --prompt and --dry-run need --agent",
                hint=f"add --agent {'|'.join(AGENTS)}",
            )
        if (name := Path(arguments[0]).name) in PROFILES:
            raise UsageError(
                f"{name} exits with 0 even if it has no permission to edit, and as a task command "
                "that would complete the task",
                hint=f"use `mesh work --agent {name}`, which grants the permissions, writes a "
                "prompt and reads the outcome",
            )
        find_program(arguments[0])

    def _check_models(self, arguments: Sequence[str]) -> None:
        if self.agent is None and (self.escalate or "fallback" in clone_settings().typed):
            raise UsageError(
                "--escalate and --fallback need --agent", hint=f"add --agent {'|'.join(AGENTS)}"
            )
        for name in self.escalate:
            if not name.strip() or name.startswith("-"):
                raise UsageError(
                    f"--escalate {name!r:.60} names no model", hint="write it as --model takes it"
                )
        changes_model = self.escalate or any(
            choice.agent == self.agent and choice.model for choice in self.fallbacks
        )
        if changes_model and (fixed := self._fixed_model(arguments)):
            raise UsageError(
                f"the arguments after -- fix the model at {fixed!r:.60}, so it cannot be changed",
                hint="name it before --, with --model",
            )
        for name in () if self.dry_run else self.other_agents:
            find_program(name)

    def _fixed_model(self, arguments: Sequence[str]) -> str | None:
        launch = Launch(None, (), arguments=tuple(arguments))
        return launch.given_model if self.agent in PROFILES else None

    def driver(
        self, app: App, arguments: Sequence[str], role_model: str | None, wrap: str | None = None
    ) -> AgentDriver:
        """Return the `AgentDriver` that runs the chosen coding agent with extra *arguments*."""
        assert self.agent is not None
        program, *home = shlex.split(mesh_command(app))
        # A confined agent has another home, which MESH_HOME names.
        server = (program, *(() if is_confined() else home), "mcp")
        if self.agent not in PROFILES:
            arguments = with_absolute_script(arguments)
        first = self._fixed_model(arguments) or self.model or role_model
        models = models_of(
            self.agent,
            clone_settings(),
            first=first,
            escalations=self.escalate,
            fallbacks=self.fallbacks,
        )
        shared = clone_settings().entries("sandbox.env")
        launch = Launch(first, server, arguments=tuple(arguments), shared_variables=shared)
        template = load_template(self.prompt, Path.cwd())
        task_filter = {"respect_assignees": True, "runs_agent": True}
        return AgentDriver(
            AGENTS[self.agent],
            launch,
            template,
            self.stall_s,
            task_filter,
            models=models,
            free_models=frozenset(clone_settings().entries("free-models")),
            sessions=Sessions(app.home.path.absolute(), Path.cwd(), wrap),
            reserve=Reserve(
                app.home.path.absolute(), Path.cwd(), self.reserve or 0, self.paid_credits
            ),
        )

    def workspace(self, tasks: Workspace, stopping: threading.Event, *, checks: bool) -> Workspace:
        """Return where the worker's commands run. *tasks* is the place for ordinary tasks."""
        if self.agent is None:
            return tasks
        if checks:
            wanted = {**tasks.task_filter, "checks": True}
            # Unless it was typed, each review reads the clone's, which may change.
            is_typed = isinstance(tasks, GitWorkspace) and "setup" in clone_settings().typed
            setup = clone_settings().text("setup") if is_typed else None
            early_check = tasks.early_check if isinstance(tasks, GitWorkspace) else None
            return ReviewWorkspace(Path.cwd(), wanted, stopping, setup, early_check)
        return GoalWorkspace(tasks, Path.cwd())


def program_of(agent: str, arguments: Sequence[str], command: str) -> str:
    """Return the program of `mesh COMMAND --agent AGENT -- ARGUMENTS`. Raises UsageError."""
    if agent in PROFILES:
        if arguments and Path(arguments[0]).name in PROFILES:
            raise UsageError(
                f"--agent {agent} already names the program",
                hint=f"leave out {arguments[0]!r:.60}; what follows -- is passed to the agent",
            )
        return agent
    if not arguments:
        raise UsageError(
            f"--agent {agent} needs the agent's command",
            hint=f"add it: mesh {command} --agent {agent} -- COMMAND",
        )
    return arguments[0]


def with_absolute_script(command: Sequence[str]) -> list[str]:
    """Name the agent's script by its full path, so that no checkout of a commit replaces it."""
    # Unlike `Path.is_file`, this accepts a word that is too long for a path.
    return [
        str(Path(word).absolute())
        if index < 2 and (index or "/" in word) and os.path.isfile(word)  # noqa: PTH113
        else word
        for index, word in enumerate(command)
    ]


def show_dry_run(
    app: App, driver: AgentDriver, task_filter: Mapping[str, Any], settings: dict[str, ShownSetting]
) -> None:
    """
    Print the coding agent's command line, permissions and next prompt, without running it.

    No task is claimed.
    """
    profile = driver.profile
    models = driver.models
    prompt = None
    wanted = {name: value for name, value in task_filter.items() if value is not None}
    wanted |= driver.task_filter
    is_reviewer = wanted.get("checks")
    role = Role.REVIEW if is_reviewer else Role.IMPLEMENT
    argv = driver.argv(Path.cwd(), models.choices(role, 0)[0])
    ladders = {str(role): models.ladder(profile.name, role) for role in Role}
    fallbacks = list(map(str, models.fallbacks))
    trust = {"trust": wanted["trust"]} if "trust" in wanted else {}
    with suppress(HomeMissing):
        # A review's prompt needs the delivered commit, and the results of the other gates.
        for task in () if is_reviewer else app.call("ready", {**wanted, "limit": 1}):
            brief = app.call("brief", {"node": task["id"], **trust})
            is_goal = brief.get("planning") is not None
            prompt = goal_prompt(task, brief) if is_goal else render(driver.template, task, brief)
    if shutil.which(argv[0]) is None:
        app.note(f"{argv[0]} is not installed, or not on PATH")
    no_prompt = "the prompt is made for each delivery" if is_reviewer else "no task is ready"
    lines = [
        settings_text(settings),
        f"command: {shlex.join(argv)}",
        f"permissions: it may {profile.permissions}",
        *(
            f"models to {role}: {', then '.join(model or 'its default' for model in ladder)}"
            for role, ladder in ladders.items()
            if any(ladder)
        ),
        *([f"fallbacks: {', then '.join(fallbacks)}"] if fallbacks else []),
        no_prompt if prompt is None else f"prompt for the next task:\n\n{prompt.rstrip()}",
    ]
    data: dict[str, Any] = {
        "agent": profile.name,
        "command": argv,
        "permissions": profile.permissions,
    }
    data |= {"settings": settings, "models": ladders, "fallbacks": fallbacks}
    app.done({**data, "prompt": prompt}, "\n".join(lines))


def fallbacks_of(agent: str, texts: Sequence[str]) -> tuple[Choice, ...]:
    """Return what the values of `--fallback` name for a worker of *agent*. Raises UsageError."""
    choices = tuple(map(Choice.parse, texts))
    for text, choice in zip(texts, choices, strict=True):
        if choice.agent not in AGENTS or text.endswith(":") or (choice.model or "")[:1] == "-":
            raise UsageError(
                f"the fallback {text!r:.60} is not AGENT or AGENT:MODEL",
                hint=f"start it with one of {', '.join(PROFILES)}, as in {agent}:MODEL",
            )
        if choice.agent not in (*PROFILES, agent):
            raise UsageError(
                f"the fallback {text!r:.60} has no command, since what follows -- is for {agent}",
                hint=f"use one of {', '.join(PROFILES)}",
            )
    return choices


def models_of(
    agent: str,
    settings: CloneSettings,
    *,
    first: str | None,
    escalations: Sequence[str],
    fallbacks: tuple[Choice, ...],
) -> Models:
    """
    Return the ladders of *agent* and its *fallbacks*.

    A *first* model replaces the agent's ladders for all roles, and *escalations* their upper rungs.
    """
    ladders: dict[tuple[str, Role], Ladder] = {
        (name, role): settings.entries(f"models.{name}.{role}")
        for name in Models(agent, fallbacks=fallbacks).agents
        for role in Role
    }
    configured = Models(agent, dict(ladders))
    for role in Role if first or escalations else ():
        ladders[agent, role] = (first or configured.ladder(agent, role)[0], *escalations)
    return Models(agent, ladders, fallbacks)
