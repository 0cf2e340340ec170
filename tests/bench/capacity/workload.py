"""The reference load, and the result of running it once."""

from __future__ import annotations

import math
from collections.abc import Sequence
from random import Random
from typing import Final

from attrs import frozen

from tests.bench.measure import SEED, percentile

#: Agents per machine. Each finishes a task every `TASK_S` and reports progress every `REPORT_S`.
AGENTS: Final = 100
TASK_S: Final = 60.0
REPORT_S: Final = 0.1
#: The load runs this long before it is measured.
WARM_UP_S: Final = 2.0
#: The limit on replication lag and on the delay of local calls, at the 99th percentile.
LAG_S_MAX: Final = 1.0
TITLE_BYTES: Final = 40
RESULT_BYTES: Final = 200
LOG_BYTES: Final = 2_000

_random = Random(SEED)
_WORDS: Final = [
    "".join(_random.choices("etaoinshrdlucmfw", k=_random.randint(2, 9))) for _ in range(2_000)
]


def text(size: int) -> str:
    """Return random words that compress about as well as prose."""
    return " ".join(_random.choices(_WORDS, k=size // 3))[: size - 1] + "."


def session(agent: int) -> str:
    """Return a session name of the kind that coding agents have."""
    return f"@agent={agent}"


def phases(machine: int) -> list[tuple[float, float]]:
    """Return when each agent of a machine first finishes a task, and a number from 0 to 1."""
    random = Random(SEED + machine)
    return [
        ((agent + random.random()) * TASK_S / AGENTS, random.random()) for agent in range(AGENTS)
    ]


def percent(until_done_s: float) -> int:
    return min(99, max(0, int(100 * (1 - until_done_s / TASK_S))))


def p99(values: Sequence[float]) -> float:
    return percentile(values, 0.99) if values else 0.0


def median(values: Sequence[float]) -> float:
    return percentile(values, 0.5) if values else math.nan


@frozen(kw_only=True)
class Result:
    """
    One run with a number of other machines. A figure that does not apply is None.

    Attributes:
        lag_s: From when an entry or progress report was due to be sent until the node had
            processed and relayed it; 99th percentile.
        delay_s: From when a local agent's report was due until it was answered; 99th percentile.
        relayed: The number of entries and other messages that the node accepted and relayed.
        cpu: The share of one core that the node used.
        generator_cpu: The same for the process that plays the agents and the peers.
    """

    machines: int
    delay_s: float
    claim_s: float
    claim_p99_s: float
    cpu: float
    disk_bytes_per_task: float
    lag_s: float | None = None
    generator_cpu: float | None = None
    memory_bytes: int | None = None
    memory_bytes_per_task: float | None = None
    relayed: int | None = None
    entries_per_s: float | None = None
    log_bytes_per_report: float | None = None

    @property
    def agents(self) -> int:
        return AGENTS * (self.machines + 1)

    @property
    def worst_s(self) -> float:
        return max(self.lag_s or 0.0, self.delay_s)

    @property
    def keeps_up(self) -> bool:
        return self.worst_s < LAG_S_MAX
