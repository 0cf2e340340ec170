"""Batches of seeds. A batch's number decides its worker, and whether it has a partition."""

from contextlib import ExitStack
from itertools import product
from unittest.mock import patch

from mesh.api.sdk.steps import step_questions
from mesh.testing import Cluster
from tests.mesh.api.sdk.handlers.draw import draw
from tests.mesh.api.sdk.handlers.judge import violations
from tests.mesh.api.sdk.handlers.trial import Trial, Worker

BATCH = 50
WORKERS = [
    Worker(is_plain=is_plain, replay=replay, backend=backend)
    for backend, is_plain, replay in product(("asyncio", "trio"), (True, False), (True, False))
]
#: Prime to the number of workers, so that each of them meets a partition.
_PARTITION_PERIOD = 5


def run_batch(number, size=BATCH, *, with_waits=False):
    """Return the worker of the batch *number*, and how its tasks have ended."""
    worker = WORKERS[number % len(WORKERS)]
    seeds = range(number * BATCH, number * BATCH + size)
    cases = [draw(seed, is_plain=worker.is_plain, with_waits=with_waits) for seed in seeds]
    is_partitioned = number % _PARTITION_PERIOD == _PARTITION_PERIOD - 1
    return worker, run_cases(cases, worker, is_partitioned=is_partitioned)


def run_cases(cases, worker, *, is_partitioned=False):
    names = ["desk", "laptop"] if is_partitioned else ["desk"]
    # A question from a pool inside a step waits that long for the step, and holds up its batch.
    short_wait = patch.object(step_questions, "UNKNOWN_THREAD_WAIT_S", 0.5)
    with short_wait, Cluster(names) as cluster, ExitStack() as sessions:
        people = {it: sessions.enter_context(cluster.connect(it, session="ana")) for it in names}
        return Trial(cluster, cases, worker, people).run(is_partitioned=is_partitioned)


def broken(endings, worker):
    return [(*violation, ending) for ending in endings for violation in violations(ending, worker)]


def described(worker, invariant, detail, ending):
    head = [f"{invariant}: {detail}", worker, ending.ledger.case, (ending.end, ending.reason)]
    return "\n  ".join(map(str, [*head, *ending.ledger.trace]))
