"""The driver for coding agents: it chooses the job, and starts the agent with its prompt."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from string import Template
from typing import Any, Final

from attrs import evolve, field, frozen

from mesh.core.errors import MeshError
from mesh.core.workers import ClaimState
from mesh.worker import confinement
from mesh.worker.agents import claude, codex, custom, gemini, opencode
from mesh.worker.agents.jobs import Job, Work
from mesh.worker.agents.prompt import render
from mesh.worker.agents.reading import ReadingCheckout
from mesh.worker.agents.run import AgentRun
from mesh.worker.agents.transcript import Launch, Profile, Transcript
from mesh.worker.plain import brief_of
from mesh.worker.protocols import Assignment, Checkout, Command
from mesh.worker.sandbox.layout import Layout

#: The agents whose programs are known, by name.
PROFILES: Final = {
    profile.name: profile
    for profile in (claude.PROFILE, codex.PROFILE, gemini.PROFILE, opencode.PROFILE)
}
#: The values of `--agent`.
AGENTS: Final = {**PROFILES, custom.PROFILE.name: custom.PROFILE}


@frozen
class AgentDriver:
    """Builds the command and prompt that run a coding agent, such as Codex, on a task."""

    profile: Profile
    launch: Launch
    template: Template
    stall_s: float | None = None
    requires_verdict: bool = False
    task_filter: Mapping[str, Any] = field(factory=dict)

    def argv(self, folder: Path) -> tuple[str, ...]:
        """Return the command line that starts the coding agent in *folder*."""
        launch = evolve(self.launch, git=Layout.of(folder), is_confined=confinement.is_confined())
        return (*self.profile.argv(launch), *launch.arguments)

    def start(self, assignment: Assignment, checkout: Checkout) -> AgentRun:
        job, model = self._job(assignment, checkout), self.launch.model
        command = Command(
            self.argv(checkout.folder),
            self.profile.encode(job.prompt),
            {"MESH_MODEL": model} if model else {},
            self.stall_s,
        )
        attempt = {"node": assignment.task["id"], "attempt": assignment.attempt}
        return AgentRun(
            command,
            self.profile,
            attempt,
            Transcript(model=model),
            job,
            assignment.client.clock.now,
        )

    def _job(self, assignment: Assignment, checkout: Checkout) -> Job:
        if isinstance(checkout, ReadingCheckout):
            return checkout.job
        briefing = f"{checkout.briefing}\n{confinement.current().briefing}"
        return Work(
            render(self.template, assignment.task, brief_of(assignment), briefing),
            "finish" in self.template.get_identifiers() or "DONE:" in self.template.template,
            self.requires_verdict,
            partial(_has_reported, assignment),
        )


def _has_reported(assignment: Assignment) -> bool:
    arguments = {"node": assignment.task["id"], "attempt": assignment.attempt}
    with suppress(MeshError):
        status = assignment.client.call_once("worker_status", arguments)
        state = ClaimState(status["state"])
        return state in {ClaimState.COMPLETED, ClaimState.DELIVERED} or "has_result" in status
    return False
