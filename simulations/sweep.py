"""
Parallel runs, on this machine's cores or on a Dask cluster.

A run is a function of its plan, so its result does not depend on where it runs. Results are yielded
as they finish.
"""

from __future__ import annotations

import multiprocessing
import os
import signal
from collections.abc import Callable, Iterable, Iterator

from simulations.run import Plan

#: Runs per worker process before it is replaced, to limit the effect of leaks.
RUNS_PER_PROCESS_MAX = 50


class ClusterMissing(Exception):
    """Runs should execute on a cluster, but Dask's `distributed` is not installed."""


def cores() -> int:
    """Return the number of CPU cores that this process may use for parallel simulation runs."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1


def sweep[T](
    run: Callable[[Plan], T], plans: Iterable[Plan], *, jobs: int = 1, cluster: str = ""
) -> Iterator[T]:
    """
    Run a simulation for each of *plans*, possibly in parallel, and yield results as they finish.

    Args:
        run: A module-level function, such as `simulations.run.simulate`.
        plans: The parameters of independent runs.
        jobs: The number of local processes; 1 runs in this process.
        cluster: The address of a Dask scheduler (`tcp://host:8786`) to use instead.

    Raises:
        ClusterMissing: *cluster* is set, but `distributed` is not installed.
    """
    if cluster:
        yield from _on_cluster(run, plans, cluster)
    elif jobs == 1:
        yield from map(run, plans)
    else:
        # Do not fork: a child that inherits the embedding program's threads may hang.
        context = multiprocessing.get_context("spawn")
        # Only this process handles an interrupt, and it then stops the workers.
        quiet = (signal.SIGINT, signal.SIG_IGN)
        with context.Pool(jobs, signal.signal, quiet, RUNS_PER_PROCESS_MAX) as pool:
            yield from pool.imap_unordered(run, plans)


def _on_cluster[T](run: Callable[[Plan], T], plans: Iterable[Plan], address: str) -> Iterator[T]:
    try:
        from distributed import Client, as_completed  # noqa: PLC0415 - an extra, and heavy
    except ImportError as error:
        raise ClusterMissing("--cluster needs Dask: pip install distributed") from error
    with Client(address) as client:
        # Not pure, so that Dask runs a repeated plan twice; replay comparisons depend on that.
        futures = client.map(run, list(plans), pure=False)
        for future in as_completed(futures):
            yield future.result()
            future.release()
