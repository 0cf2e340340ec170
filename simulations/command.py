"""
The shared implementation of `mesh sim` and `python -m simulations`.

It defines the options, turns them into the parameters of each run (`Plan`), performs the runs and
formats the results.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from importlib.util import find_spec
from itertools import count
from pathlib import Path
from tempfile import TemporaryFile
from textwrap import wrap
from typing import Any, Final

import attrs
import click

from simulations.faults import FAULTS, GROUPS, kinds
from simulations.identity import SCHEMES
from simulations.latency import REGIONS
from simulations.overlay import DRAWN, OVERLAYS
from simulations.report.writing import MatplotlibMissing, Measured, measure, write
from simulations.run import Plan, Result, attempt, strikes_of
from simulations.scenarios import SCENARIOS, plan_of
from simulations.shrink import PROGRAM, command_of, fails, invariant_of, shrink
from simulations.shrink import RUNS_MAX as SHRINKING_MAX
from simulations.sweep import ClusterMissing, cores, sweep
from simulations.task_outcomes import NO_REGION
from simulations.watch import Progress


def _format_group(group: str) -> list[str]:
    """Format a group's fault kinds as short lines."""
    lines = wrap(", ".join(GROUPS[group]), 60)
    return [f"  {group if at == 0 else '':<12}{line}" for at, line in enumerate(lines)]


NODES_MAX: Final = 10_000
RUNS_MAX: Final = 100_000
MINUTES_MAX: Final = 60.0 * 24 * 7
PACE_MIN: Final = 0.001
PACE_MAX: Final = 100.0
#: The help's epilogue, which lists the scenarios and fault kinds.
EPILOG: Final = "\n".join(
    [
        "\b\nScenarios (default: everything, or calm with --strike):",
        *(f"  {name:<16} {SCENARIOS[name].about}" for name in sorted(SCENARIOS)),
        "\n\b\nFault kinds, by group:",
        *(line for group in GROUPS for line in _format_group(group)),
    ]
)
#: The argument and options of a simulation, in help order.
_OPTIONS: Final = (
    click.argument(
        "scenario",
        type=click.Choice(sorted(SCENARIOS)),
        required=False,
        metavar="[SCENARIO]",
    ),
    click.option(
        "--seed", type=click.IntRange(0, 2**63 - 1), default=0, help="Random seed of the first run."
    ),
    click.option(
        "--runs",
        type=click.IntRange(1, RUNS_MAX),
        default=1,
        help="Number of consecutive seeds to run.",
    ),
    click.option(
        "--nodes",
        type=click.IntRange(2, NODES_MAX),
        help="Number of simulated machines (hosts); 1,000 need about 7 GB of memory.",
    ),
    click.option(
        "--minutes",
        type=click.FloatRange(0.1, MINUTES_MAX),
        help="Duration of the workload and faults, in simulated minutes.",
    ),
    click.option(
        "--faults",
        default="",
        help="Draw random faults from these comma-separated kinds or groups (listed below), "
        "or `all` or `none`.",
    ),
    click.option(
        "--all-kinds",
        is_flag=True,
        help="Use every selected fault kind; by default, each run uses a random half of them.",
    ),
    click.option(
        "--only",
        default="",
        help="Inject only these faults of the run's schedule, by index (such as 0,3,4), or `none`. "
        "A failed run prints the indexes that reproduce it.",
    ),
    click.option(
        "--strike",
        multiple=True,
        metavar="SPEC",
        help="Inject this fault instead of random ones, written as "
        "`[COUNT] KIND [(AMOUNT)] [at HOSTS] [from TIME] [for TIME]`: `4 drift`, "
        "`flapping at eu,us-west for 60m`, `2 kill from 5m for 90s`. Repeatable.",
    ),
    click.option(
        "--regions",
        default="",
        metavar="NAME,…",
        help="Spread the simulated machines over these geographic regions, with realistic "
        f"latencies between them. Choose from {', '.join(REGIONS)}.",
    ),
    click.option(
        "--pace",
        type=click.FloatRange(PACE_MIN, PACE_MAX),
        default=1.0,
        help="Multiply the scenario's write rate; 0.1 makes a tenth of the writes and runs faster.",
    ),
    click.option(
        "--overlay",
        type=click.Choice([*OVERLAYS, DRAWN]),
        help="Network topology; defaults to the scenario's. With `chosen`, nodes select their "
        "peers as in a large real mesh; `drawn` picks a topology at random.",
    ),
    click.option(
        "--signatures",
        type=click.Choice(sorted(SCHEMES)),
        default="stand-in",
        show_default=True,
        help="Signature scheme: real Ed25519, or a faster keyed hash (`stand-in`).",
    ),
    click.option(
        "--jobs",
        type=click.IntRange(0),
        default=1,
        help="Number of runs to execute in parallel; 0 uses all cores.",
    ),
    click.option(
        "--cluster",
        default="",
        metavar="ADDRESS",
        help="Distribute the runs over the Dask cluster with this scheduler address.",
    ),
    click.option(
        "--report",
        default="",
        metavar="DIR",
        help="Write an HTML report with charts, and its data as JSON, to DIR.",
    ),
)


@attrs.frozen
class Request:
    """The parsed command-line options of `mesh sim`."""

    scenario: str | None
    seed: int
    runs: int
    nodes: int | None
    minutes: float | None
    faults: str
    all_kinds: bool
    only: str
    signatures: str
    overlay: str | None
    jobs: int
    cluster: str
    report: str
    strike: tuple[str, ...] = ()
    regions: str = ""
    pace: float = 1.0


def options[F: Callable[..., Any]](function: F) -> F:
    """Add the argument and options of a simulation to a click command."""
    for add in reversed(_OPTIONS):
        function = add(function)
    return function


def plans_of(request: Request) -> list[Plan]:
    """
    Return one plan for each requested seed.

    Raises:
        click.BadParameter: An option names an invalid fault, region or fault index.
    """
    return [_plan_of(request, request.seed + at) for at in range(request.runs)]


def _plan_of(request: Request, seed: int) -> Plan:
    # Each seed draws its own load and number of faults.
    name = request.scenario or ("calm" if request.strike else "everything")
    plan = plan_of(name, seed=seed, nodes=request.nodes, minutes=request.minutes)
    plan = attrs.evolve(
        plan, all_kinds=request.all_kinds, signatures=request.signatures, pace=request.pace
    )
    if request.regions:
        plan = attrs.evolve(plan, regions=_regions(request.regions), latency="wan")
    if request.overlay is not None:
        plan = attrs.evolve(plan, overlay=request.overlay)
    if request.faults:
        plan = attrs.evolve(plan, faults=_kinds(request.faults), strikes=None)
        if not plan.faults:
            plan = attrs.evolve(plan, strikes=())
    if request.strike:
        plan = _with_strikes(plan, request)
    if request.only:
        plan = attrs.evolve(plan, only=_indexes(request.only, plan))
    return plan


def _with_strikes(plan: Plan, request: Request) -> Plan:
    if request.faults:
        raise click.BadParameter("--faults and --strike cannot be combined; use one of them")
    plan = attrs.evolve(plan, strike_specs=request.strike)
    try:
        strikes_of(plan)
    except ValueError as error:
        raise click.BadParameter(f"--strike: invalid fault specification: {error}") from None
    return plan


def _regions(text: str) -> tuple[str, ...]:
    words = (word.strip() for word in text.split(","))
    # The guides call a region `us`.
    names = tuple("us-east" if word == "us" else word for word in words)
    for name in names:
        if name not in REGIONS:
            choices = ", ".join(REGIONS)
            raise click.BadParameter(f"--regions: unknown region {name!r}; choose from {choices}")
    return names


def _kinds(text: str) -> tuple[str, ...]:
    if text in ("all", "none"):
        return tuple(FAULTS) if text == "all" else ()
    try:
        return kinds(word.strip() for word in text.split(",") if word.strip())
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def _indexes(text: str, plan: Plan) -> tuple[int, ...]:
    if text == "none":
        return ()
    try:
        indexes = tuple(sorted({int(word) for word in text.split(",")}))
    except ValueError:
        raise click.BadParameter(
            f"--only takes comma-separated fault indexes such as 0,3,4, got {text!r}"
        ) from None
    count = len(strikes_of(plan))
    if indexes and not 0 <= indexes[0] <= indexes[-1] < count:
        choices = f"faults 0 to {count - 1}" if count else "no faults"
        raise click.BadParameter(
            f"--only: fault index out of range in {text!r}; seed {plan.seed} schedules {choices}"
        )
    return indexes


def _quiet(_text: str) -> None:
    """Discard a progress message."""


def run_all(
    request: Request,
    plans: Sequence[Plan],
    measured: list[Measured] | None = None,
    progress: Callable[[str], None] = _quiet,
) -> Iterator[Result]:
    """
    Run the simulations described by *plans*, and yield each result when it is ready.

    Args:
        request: The command-line options.
        plans: The parameters of each run.
        measured: Receives the run that `write_report` will show, if it is known in advance, so
            that a long run need not be repeated for its charts.
        progress: Receives progress messages if there is only one run.

    Raises:
        click.ClickException: `--cluster` is set, but Dask is not installed.
    """
    if len(plans) == 1 and not request.cluster:
        watchers = [partial(Progress, minutes=plans[0].minutes, echo=progress)]
        if measured is None or not request.report:
            yield attempt(plans[0], watchers=watchers)
            return
        measured.append(measure(plans[0], watchers=watchers))
        yield measured[0].result
        return
    try:
        yield from sweep(attempt, plans, jobs=request.jobs or cores(), cluster=request.cluster)
    except ClusterMissing as error:
        raise click.ClickException(str(error)) from None


def format_result(result: Result) -> str:
    """Format the result of a simulation run as a few lines of text."""
    took = result.converged_after_s
    healed = "did not converge" if took is None else f"converged {took:.1f} s after faults ended"
    size = f"{result.entries:,} log entries, {result.messages:,} messages"
    size += f", {result.bytes / 1e6:.1f} MB sent"
    head = f"{result.title} seed {result.seed}: {healed}; {size}, trace {result.trace_hash[:8]}"
    lines = [head]
    if result.skipped_s:
        lines.append("  in that time, hosts waited to apply entries with future timestamps")
    if result.apart_s:
        most = f"at most {result.apart_longest_s:,} s in a row"
        lines.append(f"  during the workload: replicas diverged for {result.apart_s:,} s, {most}")
    if result.worked:
        lines += _format_work(result)
    for region, counts in result.tasks.items():
        outcomes = ", ".join(f"{count} {name}" for name, count in counts.items())
        lines.append(
            f"  tasks{'' if region == NO_REGION else f' by agents of {region}'}: {outcomes}"
        )
    if result.faults:
        faults = ", ".join(f"{count} × {kind}" for kind, count in result.faults.items())
        lines.append(f"  faults: {faults}")
    lines += [f"  VIOLATION {violation}" for violation in result.violations]
    return "\n".join(lines)


def _format_work(result: Result) -> list[str]:
    """
    Format which regions did whose tasks, and how long it took.

    `eu for us-east 5` means that agents in `eu` ran five tasks assigned to `us-east`.
    """
    took = _seconds(result.makespan_s)
    if result.at_home_s is not None:
        took += f"; without help between regions: {_seconds(result.at_home_s)}"
    worked = ", ".join(f"{name} {count}" for name, count in result.worked.items())
    more = f"{result.begun_again} task restarts, {result.lost_claims} claims lost to a race"
    return [f"  all tasks done: {took}", f"  tasks done by region: {worked}; {more}"]


def _seconds(seconds: float | None) -> str:
    return "not within the run" if seconds is None else f"{seconds:g} s"


def explain(
    plan: Plan,
    result: Result,
    echo: Callable[[str], None],
    progress: Callable[[str], None] = _quiet,
    program: str = PROGRAM,
) -> Plan:
    """
    Print the command that reproduces a failed run, and one that fails with fewer faults.

    Returns the parameters of the minimized run.
    """
    echo(f"  to reproduce: {command_of(plan, program)}")
    invariants = {invariant_of(violation) for violation in result.violations}
    tried = count(1)

    def is_failing(smaller: Plan) -> bool:
        progress(f"looking for the fewest faults: run {next(tried)} of at most {SHRINKING_MAX}")
        return fails(smaller, invariants=invariants)

    small = shrink(plan, is_failing=is_failing)
    echo(f"  with the fewest faults: {command_of(small, program)}")
    strikes = strikes_of(small)
    for at in small.only or ():
        echo(f"    {at:3} {strikes[at]}")
    return small


def write_report(
    request: Request,
    plans: Sequence[Plan],
    results: Sequence[Result],
    measured: Sequence[Measured] = (),
) -> Path:
    """
    Write the HTML report, which details the first failed simulation run, or else the first run.

    Unless that run is in *measured*, it is repeated from its seed to collect the charts' data.

    Raises:
        click.ClickException: matplotlib is missing, or the folder is not writable.
    """
    failed = {result.seed for result in results if result.violations}
    shown = next((plan for plan in plans if plan.seed in failed), plans[0])
    try:
        metered = next((run for run in measured if run.plan is shown), None) or measure(shown)
        return write(Path(request.report), metered, results)
    except MatplotlibMissing as error:
        raise click.ClickException(str(error)) from None
    except OSError as error:
        raise _unwritable(request.report, error) from None


def prepare_report(request: Request) -> None:
    """
    Check that the report can be written, before runs that may take hours.

    Raises:
        click.ClickException: matplotlib is missing, or the folder is not writable.
    """
    if not request.report:
        return
    if find_spec("matplotlib") is None:
        raise click.ClickException(str(MatplotlibMissing()))
    folder = Path(request.report)
    try:
        folder.mkdir(parents=True, exist_ok=True)
        with TemporaryFile(dir=folder):
            pass
    except OSError as error:
        raise _unwritable(request.report, error) from None


def _unwritable(folder: str, error: OSError) -> click.ClickException:
    return click.ClickException(
        f"--report {folder}: cannot write the report: {error.strerror}; "
        "name a writable folder on a disk with free space"
    )
