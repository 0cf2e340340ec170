"""The models and fallbacks of `mesh work`, from its options and the clone's settings."""

from __future__ import annotations

from collections.abc import Sequence

from mesh.core.errors import UsageError
from mesh.worker.agents.driver import AGENTS, PROFILES
from mesh.worker.agents.models import Choice, Ladder, Models, Role
from mesh.worker.project.clone import CloneSettings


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
