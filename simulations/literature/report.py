"""The complete experiment: its runs, and their results as JSON and tables."""

from collections.abc import Callable, Iterable, Sequence
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from typing import Final, TypeAlias

from attrs import asdict, frozen

from simulations.literature.experiment import Metrics, run
from simulations.literature.own import CHURN_EVENTS, OwnMetrics, run_own
from simulations.literature.paper import BYTES, LITERATURE, MEMORY, PAYLOAD
from simulations.literature.topology import TOPOLOGIES
from simulations.literature.workloads import WORKLOADS

__all__ = ["CHURNED", "OURS", "Plan", "Row", "perform", "plans", "tables", "value_of"]

OURS: Final = "ours"
CHURNED: Final = "ours, churn"
# Our entries are sent whole, so a workload changes their size but not how often they are sent.
CHURNED_SETUPS: Final = (("gset", "mesh"), ("gmap10", "mesh"))


@frozen
class Plan:
    """The parameters of one run of the replication benchmark, as names that can be pickled."""

    workload: str
    topology: str
    algorithm: str
    seed: int


@frozen
class Row:
    """A run and its costs."""

    plan: Plan
    metrics: Metrics | OwnMetrics


Results: TypeAlias = dict[tuple[str, str, str], Metrics | OwnMetrics]


def plans(workloads: Iterable[str], algorithms: Sequence[str], *, seed: int) -> list[Plan]:
    """
    Return the parameters of a benchmark run for each workload, topology and algorithm.

    They are in table order. Runs with crashing hosts (churn) are limited to `CHURNED_SETUPS`.
    """
    return [
        Plan(workload, topology, algorithm, seed)
        for workload in workloads
        for topology in TOPOLOGIES
        for algorithm in algorithms
        if algorithm != CHURNED or (workload, topology) in CHURNED_SETUPS
    ]


def perform_one(plan: Plan) -> Row:
    """Perform one run."""
    workload = WORKLOADS[plan.workload]
    topology = TOPOLOGIES[plan.topology]
    if plan.algorithm == OURS:
        return Row(plan, run_own(workload, topology, seed=plan.seed))
    if plan.algorithm == CHURNED:
        churned = run_own(workload, topology, seed=plan.seed, events=CHURN_EVENTS, is_churned=True)
        return Row(plan, churned)
    return Row(plan, run(workload, topology, plan.algorithm, seed=plan.seed))


def perform(wanted: Sequence[Plan], *, jobs: int, on_row: Callable[[Row], None]) -> list[Row]:
    """Perform the benchmark runs in *jobs* parallel processes, passing each result to *on_row*."""
    rows = []
    with ProcessPoolExecutor(jobs, mp_context=get_context("spawn")) as pool:
        for row in pool.map(perform_one, wanted):
            on_row(row)
            rows.append(row)
    return rows


def value_of(row: Row) -> dict[str, object]:
    """Return one benchmark run's parameters and metrics, including derived ones, as JSON values."""
    plan = row.plan
    metrics = row.metrics
    value: dict[str, object] = {**asdict(plan), **asdict(metrics), "ratio": metrics.ratio}
    if isinstance(metrics, OwnMetrics):
        value["unsigned_bytes"] = metrics.unsigned_bytes
    else:
        value["paper_ratio"] = PAYLOAD[plan.workload, plan.topology][plan.algorithm]
    return value


def _number(value: float) -> str:
    return f"{value:.1f}" if value >= 10 else f"{value:.2f}"


def _pair(ours: float | None, theirs: float | None) -> str:
    if ours is None:
        return "–"
    return _number(ours) if theirs is None else f"{_number(ours)} ({_number(theirs)})"


def _table(title: str, heads: Sequence[str], lines: Iterable[Sequence[str]]) -> str:
    rows = ["| " + " | ".join(cells) + " |" for cells in (heads, ["---"] * len(heads), *lines)]
    return "\n".join([f"**{title}**", "", *rows, ""])


def _setups(results: Results) -> list[tuple[str, str]]:
    return list(dict.fromkeys((workload, topology) for workload, topology, _ in results))


def _payload(results: Results) -> str:
    lines = []
    for setup in _setups(results):
        cells = [" ".join(setup)]
        for algorithm in LITERATURE:
            metrics = results.get((*setup, algorithm))
            ratio = None if metrics is None else metrics.ratio
            cells.append(_pair(ratio, PAYLOAD[setup][algorithm]))
        for algorithm in (OURS, CHURNED):
            metrics = results.get((*setup, algorithm))
            cells.append("–" if metrics is None else f"{metrics.ratio:.3f}")
        lines.append(cells)
    return _table(
        "Payload, × minimum (published figures in brackets)",
        ("", *LITERATURE, OURS, CHURNED),
        lines,
    )


def _bytes(results: Results) -> str:
    lines = []
    for setup in _setups(results):
        base = results.get((*setup, "BP+RR"))
        if base is None:
            continue
        cells = [" ".join(setup), f"{base.sent_bytes / 1_000:,.0f}"]
        for algorithm in LITERATURE:
            metrics = results.get((*setup, algorithm))
            ratio = None if metrics is None else metrics.sent_bytes / base.sent_bytes
            cells.append(_pair(ratio, BYTES.get(setup, {}).get(algorithm)))
        own = results.get((*setup, OURS))
        if isinstance(own, OwnMetrics):
            cells += [
                _number(own.sent_bytes / base.sent_bytes),
                _number(own.unsigned_bytes / base.sent_bytes),
            ]
        else:
            cells += ["–", "–"]
        lines.append(cells)
    heads = ("", "BP+RR, kB", *LITERATURE, f"{OURS}, signed", f"{OURS}, unsigned")
    return _table("Bytes, × those of BP+RR (published figures in brackets)", heads, lines)


def _memory(results: Results) -> str:
    lines = []
    for setup in _setups(results):
        base = results.get((*setup, "BP+RR"))
        if not isinstance(base, Metrics):
            continue
        cells = [" ".join(setup), f"{base.memory:,.0f}"]
        for algorithm in LITERATURE:
            metrics = results.get((*setup, algorithm))
            ratio = metrics.memory / base.memory if isinstance(metrics, Metrics) else None
            cells.append(_pair(ratio, MEMORY.get(setup, {}).get(algorithm)))
        lines.append(cells)
    heads = ("", "BP+RR, elements", *LITERATURE)
    return _table("Memory, × that of BP+RR (published figures in brackets)", heads, lines)


def tables(rows: Iterable[Row]) -> str:
    """
    Format the benchmark's results as Markdown tables, with the published figures in brackets.

    There is one table each for the CRDT elements sent, the bytes sent, and memory.
    """
    results: Results = {
        (row.plan.workload, row.plan.topology, row.plan.algorithm): row.metrics for row in rows
    }
    return "\n".join((_payload(results), _bytes(results), _memory(results)))
