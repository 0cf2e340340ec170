"""The reference load, and the result of running it once."""

from __future__ import annotations

from random import Random
from typing import Final

from attrs import frozen

from tests.bench.measure import SEED

#: Agents per machine. Each finishes a task every `TASK_S`.
AGENTS: Final = 100
TASK_S: Final = 60.0
#: The agents of the node under test. With more, their git commands starve it on two cores.
LOCAL_AGENTS: Final = 20
#: The modes of the Python agents in `handler.py`. The other modes run `mesh work`.
SERVE: Final = "serve"
DESIGN: Final = "design"
PYTHON_MODES: Final = (SERVE, DESIGN)
#: In the mode `design`, an agent reports its progress this often, and calls a model this many times
#: for each task.
REPORT_S: Final = 0.1
MODEL_CALLS: Final = 6
CALL_TOKENS: Final = 1_000
CALL_MICROS: Final = 2_000
#: The limit on replication lag and on the delay of local calls, at the 99th percentile.
LAG_S_MAX: Final = 1.0
#: The limit on how far the search index is behind, and on the wait of the first search.
INDEX_S_MAX: Final = 10.0
#: The limit on how long a file has waited for the node's copy, with Python agents.
COPY_S_MAX: Final = 30.0
TITLE_BYTES: Final = 40
RESULT_BYTES: Final = 200
LOG_BYTES: Final = 2_000
#: The description, and also the result, of a task as an agent would write it.
KILOBYTE: Final = 1_000

_random = Random(SEED)
_WORDS: Final = [
    "".join(_random.choices("etaoinshrdlucmfw", k=_random.randint(2, 9))) for _ in range(2_000)
]


def text(size: int) -> str:
    """Return random words that compress about as well as prose."""
    return " ".join(_random.choices(_WORDS, k=size // 3))[: size - 1] + "."


@frozen(kw_only=True)
class Result:
    """
    One step of a trial, with a number of other machines.

    Attributes:
        is_held: It was to last as long as the plan's hold, not only as a step of the search.
        lag_s: From when an entry was due to be sent until the node had committed and relayed it;
            99th percentile.
        delay_s: From when a local task was due until the node had created it; 99th percentile.
        index_s: How many seconds of the load the search index lacked at the end.
        search_s: How long a search then took, which first writes the rows of the held tasks.
        copy_s: For how long the oldest file that the node had yet to copy had waited by then.
        cpu: The share of one core that the node used.
        generator_cpu: The same for the process that plays the peers.
    """

    machines: int
    entries_per_s: float
    lag_s: float
    delay_s: float
    cpu: float
    generator_cpu: float
    memory_bytes: int
    index_s: float = 0.0
    search_s: float = 0.0
    copy_s: float = 0.0
    is_held: bool = False

    @property
    def agents(self) -> int:
        """The agents of the other machines. The few local ones are not counted."""
        return AGENTS * self.machines

    @property
    def worst_s(self) -> float:
        return max(self.lag_s, self.delay_s)

    @property
    def keeps_up(self) -> bool:
        is_searchable = max(self.index_s, self.search_s) < INDEX_S_MAX
        return self.worst_s < LAG_S_MAX and is_searchable and self.copy_s < COPY_S_MAX


@frozen(kw_only=True)
class Trial:
    """
    The steps of one node, by ascending number of machines, and the work that it really did.

    Attributes:
        aged_tasks: The finished tasks in its home at the start.
        replayed: The other machines' tasks that it saw completed, and those due by their entries.
        local: Its own workers' completed tasks, and those that they were given meanwhile.
        copies: The other machines' files that it has fetched.
        gossip: Their progress reports that it relayed, and those sent.
    """

    steps: list[Result]
    aged_tasks: int
    entries_per_task: float
    replayed: tuple[int, int]
    local: tuple[int, int]
    copies: int
    gossip: tuple[int, int] = (0, 0)
