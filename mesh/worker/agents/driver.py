"""The driver for coding agents: it chooses the job, the agent, its model and conversation."""

from __future__ import annotations

import os
import threading
from collections.abc import Mapping
from contextlib import nullcontext, suppress
from functools import partial
from pathlib import Path
from string import Template
from typing import Any, Final

from attrs import evolve, field, frozen

from mesh.core.errors import MeshError
from mesh.core.workers import ClaimState
from mesh.observe.masking import COPIED_FILE, COPIED_VARIABLE
from mesh.runs.outcomes import Report
from mesh.worker import confinement
from mesh.worker.agents import claude, codex, custom, gemini, opencode, payers
from mesh.worker.agents.jobs import Job, Work
from mesh.worker.agents.models import Choice, Models, Purpose, Role
from mesh.worker.agents.outages import Outages
from mesh.worker.agents.prompt import render
from mesh.worker.agents.reading import ReadingCheckout
from mesh.worker.agents.reserve import Reserve
from mesh.worker.agents.run import AgentRun
from mesh.worker.agents.rungs import rung_of
from mesh.worker.agents.sessions import Sessions
from mesh.worker.agents.transcript import Launch, Profile, Transcript
from mesh.worker.confinement import Resident
from mesh.worker.file_secrets import learn_login
from mesh.worker.plain import brief_of
from mesh.worker.protocols import Assignment, Checkout, Command
from mesh.worker.sandbox.layout import Layout
from mesh.worker.sandbox.lender import stored_login

#: The agents whose programs are known, by name.
PROFILES: Final = {
    profile.name: profile
    for profile in (claude.PROFILE, codex.PROFILE, gemini.PROFILE, opencode.PROFILE)
}
#: The values of `--agent`.
AGENTS: Final = {**PROFILES, custom.PROFILE.name: custom.PROFILE}


@frozen
class AgentDriver:
    """
    Builds the command and prompt that run a coding agent, such as Codex, on a task.

    The arguments in *launch* are for the agent of *profile*, and not for a fallback on another.
    """

    profile: Profile
    launch: Launch
    template: Template
    stall_s: float | None = None
    task_filter: Mapping[str, Any] = field(factory=dict)
    models: Models = field(kw_only=True)
    sessions: Sessions | None = field(default=None, kw_only=True)
    free_models: frozenset[str] = field(default=frozenset(), kw_only=True)
    #: A copy with other settings shares these.
    reserve: Reserve | None = field(default=None, kw_only=True)
    _outages: Outages = field(factory=Outages, kw_only=True)
    _lock: threading.Lock = field(factory=threading.Lock, kw_only=True)

    @models.default
    def _one_model(self) -> Models:
        name = self.profile.name
        return Models(name, {(name, role): (self.launch.model,) for role in Role})

    def __attrs_post_init__(self) -> None:
        # Now, since what a killed worker has left is committed before any run starts.
        self._learn_logins()

    def _learn_logins(self) -> None:
        for name in self.models.agents:
            learn_login(stored_login(AGENTS[name].login))

    def argv(self, folder: Path, choice: Choice | None = None) -> tuple[str, ...]:
        """Return the command line that starts *choice*, by default the first, in *folder*."""
        agent, model = choice or self.models.choices(Role.IMPLEMENT, 0)[0]
        launch = evolve(
            self.launch,
            model=model,
            git=Layout.of(folder),
            is_confined=confinement.is_confined(),
            arguments=self.launch.arguments if agent == self.profile.name else (),
        )
        return (*AGENTS[agent].argv(launch), *launch.arguments)

    def start(self, assignment: Assignment, checkout: Checkout) -> AgentRun:
        client = assignment.client
        task = assignment.task["id"]
        self._learn_logins()
        job = self._job(assignment, checkout)
        purpose = Purpose(task, Role.IMPLEMENT)
        if isinstance(checkout, ReadingCheckout):
            purpose = checkout.purpose
        role = purpose.role
        rung = rung_of(assignment, self.models, role) if self.models.top(role) else None
        among = self.models.choices(role, rung.current if rung else 0)
        with self._lock:
            choice = self._outages.choose(client.session, among, client.clock.wall())
        profile = AGENTS[choice.agent]
        folder = checkout.folder
        session = (
            self.sessions.open(assignment, purpose, profile, folder, choice.model)
            if self.sessions
            else None
        )
        defaults = profile.variables(self.launch)
        command = Command(
            self.argv(folder, choice),
            profile.encode(job.prompt),
            {
                **{name: os.environ.get(name, it) for name, it in defaults.items()},
                **(session.environment if session else {}),
                **self._variables(choice),
                **_mask_variable(folder),
            },
            self.stall_s,
            Resident(choice.agent, session.keeping if session else nullcontext),
        )
        attempt: dict[str, object] = {"node": task, "attempt": assignment.attempt}
        if rung is not None:
            attempt["rung"] = rung.record(role, choice)
        transcript = Transcript(model=choice.model, free_models=self.free_models)
        clock = client.clock.now
        return AgentRun(
            command, profile, attempt, transcript, job, clock, session, reserve=self.reserve
        )

    def pause(self, now_s: float) -> Report | None:
        """Apply the reserve to the agent that would run next. A reserve never starts a fallback."""
        if self.reserve is None:
            return None
        with self._lock:
            choice = self._outages.preferred(self.models.choices(Role.IMPLEMENT, 0), now_s)
        return self.reserve.pause(AGENTS[choice.agent], now_s)

    def settle(self, assignment: Assignment, report: Report) -> Report:
        """Release the task for a fallback, if its agent could not work and another may."""
        client = assignment.client
        with self._lock:
            report, news = self._outages.record(client.session, report, client.clock.wall())
        if news is not None:
            client.echo(news)
        return report

    def _variables(self, choice: Choice) -> dict[str, str | None]:
        unset = payers.declined(AGENTS[choice.agent], self.sessions.origin) if self.sessions else {}
        # The variable of `--role` names no model of another agent.
        is_set = choice.model or choice.agent != self.models.agent
        return {**unset, "MESH_MODEL": choice.model} if is_set else {**unset}

    def _job(self, assignment: Assignment, checkout: Checkout) -> Job:
        if isinstance(checkout, ReadingCheckout):
            return checkout.job
        briefing = f"{checkout.briefing}\n{confinement.current().briefing}"
        return Work(
            render(self.template, assignment.task, brief_of(assignment), briefing),
            partial(_has_reported, assignment),
        )


def _mask_variable(folder: Path) -> dict[str, str]:
    """Reviewers and planners get copied files too."""
    layout = Layout.of(folder)
    return {COPIED_VARIABLE: str(layout.directory / COPIED_FILE)} if layout else {}


def _has_reported(assignment: Assignment) -> bool:
    arguments = {"node": assignment.task["id"], "attempt": assignment.attempt}
    with suppress(MeshError):
        status = assignment.client.call_once("worker_status", arguments)
        state = ClaimState(status["state"])
        return state in {ClaimState.COMPLETED, ClaimState.DELIVERED} or "has_result" in status
    return False
