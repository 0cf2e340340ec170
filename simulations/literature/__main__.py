"""`python -m simulations.literature`: perform the runs, print the tables, write the JSON."""

import argparse
import json
import sys
from pathlib import Path

from simulations.literature.paper import LITERATURE
from simulations.literature.report import CHURNED, OURS, Row, perform, plans, tables, value_of
from simulations.literature.workloads import WORKLOADS

ALGORITHMS = (*LITERATURE, OURS, CHURNED)


def _parse_args(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="python -m simulations.literature",
        description="Compare the traffic and memory of CRDT replication algorithms on 15 nodes.",
    )
    parser.add_argument("--seed", type=int, default=1, help="random seed")
    parser.add_argument("--jobs", type=int, default=1, help="number of parallel processes")
    parser.add_argument(
        "--workloads",
        nargs="+",
        choices=tuple(WORKLOADS),
        default=list(WORKLOADS),
        help="CRDT workloads to run (default: all)",
    )
    parser.add_argument(
        "--algorithms",
        nargs="+",
        choices=ALGORITHMS,
        default=list(ALGORITHMS),
        help="replication algorithms to run (default: all)",
    )
    parser.add_argument(
        "--json",
        type=Path,
        default=Path("reports/literature.json"),
        help="write all results to this file",
    )
    return parser.parse_args(arguments)


def _print_row(row: Row) -> None:
    plan = row.plan
    name = f"{plan.workload} {plan.topology} {plan.algorithm}"
    print(f"{name}: {row.metrics.ratio:.3f}", file=sys.stderr, flush=True)


def main(arguments: list[str]) -> None:
    options = _parse_args(arguments)
    wanted = plans(options.workloads, options.algorithms, seed=options.seed)
    rows = perform(wanted, jobs=options.jobs, on_row=_print_row)
    options.json.parent.mkdir(parents=True, exist_ok=True)
    found = [value_of(row) for row in rows]
    options.json.write_text(json.dumps(found, indent=1) + "\n", encoding="utf-8")
    print(tables(rows))
    print(f"All results: {options.json}")


if __name__ == "__main__":
    main(sys.argv[1:])
