"""`python -m tests.bench [NAME …] [--write]`: run benchmarks; --write saves to reports/."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import tempfile
from importlib import import_module
from pathlib import Path

from tests.bench.commands import REPOSITORY
from tests.bench.measure import Curve, Results, Row, machine, table, version_of
from tests.bench.plot import svg

BENCHMARKS = (
    "apply",
    "crdt_libraries",
    "writes",
    "visible",
    "large_tree",
    "idle_memory",
    "idle_cpu",
    "relay",
    "commands",
    "calls",
    "interfaces",
    "claims",
    "task_cost",
    "tiny_tasks",
    "ways_to_serve",
    "search",
    "tenants",
    "apps",
    "customers",
    "schedules",
    "steps",
    "majority",
    "latency",
    "streams",
    "model_calls",
    "transfer",
    "consensus",
    "consensus_delay",
    "months",
    "newcomers",
    "finished_tasks",
    "load",
    "revocation",
    "workers",
    "steering",
    "brake",
    "sandbox",
    "backends",
    "landing",
    "merge_queue",
    "imports",
)
#: Benchmarks that have their own plot, and the label of its horizontal axis.
PLOTS = {"backends": "agents"}
REPORTS = REPOSITORY / "reports"


def _run_isolated(name: str) -> Results:
    """Run a benchmark in its own process, so that it inherits no other benchmark's memory."""
    with tempfile.TemporaryDirectory(prefix="bench-") as folder:
        path = Path(folder) / "results.json"
        command = [sys.executable, "-m", "tests.bench", "--results", name, str(path)]
        subprocess.run(command, cwd=REPOSITORY, check=True)
        rows, curves = json.loads(path.read_text())
    return Results(
        tuple(Row(**row) for row in rows),
        tuple(Curve(what, tuple(map(tuple, points)), bound) for what, points, bound in curves),
    )


def _run_and_save(name: str, path: Path) -> None:
    found: Results = import_module(f"tests.bench.{name}").run_benchmark()
    rows = [{key: getattr(row, key) for key in Row.__match_args__} for row in found.rows]
    curves = [(curve.what, curve.points, curve.bound) for curve in found.curves]
    path.write_text(json.dumps((rows, curves)))


def _document(rows: list[Row], curves: list[Curve]) -> str:
    versions = ", ".join(
        f"{package} {found}"
        for package in ("trio", "pynacl", "msgpack", "pycrdt", "loro")
        if (found := version_of(package))
    )
    load = ", ".join(f"{part:.1f}" for part in os.getloadavg())
    lines = [f"Machine: {machine()}. Load: {load}. Versions: {versions}.", "", table(rows)]
    if curves:
        lines += ["", "![growth](benchmarks.svg)", "", "| growth | bound | 1× | 10× | 100× |"]
        lines.append("| --- | --- | ---: | ---: | ---: |")
    for curve in curves:
        cells = " | ".join(f"{size:,}: {taken * 1e3:,.3g} ms" for size, taken in curve.points)
        lines.append(f"| {curve.what} | {curve.bound} | {cells} |")
    return "\n".join(lines)


def main(arguments: list[str]) -> None:
    """Run the named benchmarks, or all of them."""
    if arguments[:1] == ["--results"]:
        _run_and_save(arguments[1], Path(arguments[2]))
        return
    write = "--write" in arguments
    if write:
        REPORTS.mkdir(exist_ok=True)
    rows: list[Row] = []
    curves: list[Curve] = []
    for name in [name for name in arguments if name in BENCHMARKS] or BENCHMARKS:
        print(f"measuring {name} …", file=sys.stderr, flush=True)
        found = _run_isolated(name)
        rows += found.rows
        if name not in PLOTS:
            curves += found.curves
        elif write:
            plot = REPORTS / f"{name}.svg"
            plot.write_text(svg(found.curves, PLOTS[name]))
        print(table(found.rows), flush=True)
    text = _document(rows, curves)
    print(text)
    if write:
        (REPORTS / "benchmarks.md").write_text(f"{text}\n")
        if curves:
            (REPORTS / "benchmarks.svg").write_text(svg(curves))


if __name__ == "__main__":
    main(sys.argv[1:])
