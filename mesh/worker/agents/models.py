"""Which model runs a task: a ladder for each agent and role, and the fallbacks beside it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum, auto
from itertools import takewhile
from typing import Any, Final, NamedTuple

from attrs import field, frozen

#: Models from the first rung up. None is the agent's own default.
type Ladder = tuple[str | None, ...]
#: The name of the last rung of any ladder.
TOP: Final = "top"


class Role(StrEnum):
    """What a run is for."""

    PLAN = auto()
    IMPLEMENT = auto()
    REVIEW = auto()
    JUDGE = auto()


class Purpose(NamedTuple):
    """What a run does, and to which *task*: for a review, the one that is reviewed."""

    task: str
    role: Role

    @property
    def key(self) -> str:
        return f"{self.task} {self.role}"


class Choice(NamedTuple):
    """An agent with a model; without one, it uses its own default."""

    agent: str
    model: str | None = None

    @classmethod
    def parse(cls, text: str) -> Choice:
        """Read `AGENT[:MODEL]`. A model's name may have colons of its own."""
        agent, _, model = text.partition(":")
        return cls(agent, model or None)

    def __str__(self) -> str:
        return f"{self.agent}:{self.model}" if self.model else self.agent


@frozen
class Models:
    """
    All that a worker may run.

    Attributes:
        agent: The agent that runs whenever it can.
        fallbacks: In order of preference. One without a model uses its agent's ladder.
    """

    agent: str
    ladders: Mapping[tuple[str, Role], Ladder] = field(factory=dict)
    fallbacks: tuple[Choice, ...] = ()

    @property
    def agents(self) -> list[str]:
        return list(dict.fromkeys((self.agent, *(choice.agent for choice in self.fallbacks))))

    def ladder(self, agent: str, role: Role) -> Ladder:
        """A judge without a ladder of its own uses the planner's."""
        other = Role.PLAN if role is Role.JUDGE else role
        return self.ladders.get((agent, role)) or self.ladders.get((agent, other)) or (None,)

    def top(self, role: Role) -> int:
        """Return the highest rung of any agent, from 0."""
        return max(len(self.ladder(agent, role)) for agent in self.agents) - 1

    def rung_named(self, role: Role, name: object) -> int | None:
        """Return the rung, from 0, that a task names by number, model or `TOP`; or None."""
        text = str(name).strip()
        for agent in self.agents:
            if text in (ladder := self.ladder(agent, role)):
                return ladder.index(text)
        if text == TOP:
            return self.top(role)
        return int(text) - 1 if text.isdecimal() and len(text) < 9 and int(text) else None

    def choices(self, role: Role, rung: int) -> list[Choice]:
        """Return what may run at *rung*, best first. Above its top, a ladder has its last model."""
        found = []
        for agent, model in (Choice(self.agent), *self.fallbacks):
            ladder = self.ladder(agent, role)
            found.append(Choice(agent, model or ladder[min(rung, len(ladder) - 1)]))
        return list(dict.fromkeys(found))


def current_round(attempts: Sequence[Mapping[str, Any]]) -> Iterator[Mapping[str, Any]]:
    """
    Yield a task's attempts since its last success, the latest first.

    A goal's judge so starts at the first rung, whatever its planner needed.
    """
    return takewhile(lambda it: it["outcome"] not in {"done", "delivered"}, reversed(attempts))


def own_failures(attempts: Sequence[Mapping[str, Any]]) -> int:
    """Return how many attempts a task has used since its last success."""
    return sum(it["outcome"] in {"failed", "rejected"} for it in current_round(attempts))
