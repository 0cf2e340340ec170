"""
`python -m simulations SCENARIO …`: the equivalent of `mesh sim` in a source checkout.

`python -m simulations drill …` seeds known bugs instead; see `simulations.drills`.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from importlib.util import find_spec

import click

from mesh.core.errors import LocalError, UsageError
from simulations import command
from simulations.report.writing import Measured
from simulations.run import Plan


@click.command(epilog=command.EPILOG)
@command.options
def main(**args: object) -> None:
    """Simulate a mesh under injected faults, in virtual time."""
    request = command.Request(**args)  # type: ignore[arg-type] # click converted them
    command.prepare_report(request)
    plans = command.plans_of(request)
    by_seed: dict[int, Plan] = {plan.seed: plan for plan in plans}
    results = []
    measured: list[Measured] = []
    for result in command.run_all(request, plans, measured):
        print(command.format_result(result), flush=True)
        results.append(result)
        if result.violations:
            command.explain(by_seed[result.seed], result, print)
    if request.report:
        print(command.write_report(request, plans, results, measured))
    sys.exit(any(result.violations for result in results))


def run(arguments: Sequence[str]) -> None:
    """
    Run the simulator's command line, with the same exit codes as the `mesh` command.

    A usage error, or a report that cannot be written, exits with 2.
    """
    try:
        main(list(arguments), prog_name="python -m simulations", standalone_mode=False)
    except click.ClickException as error:
        error.show()
        sys.exit(UsageError.exit_code)
    except click.Abort, KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        sys.exit(LocalError.exit_code)


if __name__ == "__main__":
    if sys.argv[1:2] == ["drill"]:
        if find_spec("simulations.drills") is None:
            print("`drill` is not installed: run it in a clone of the project", file=sys.stderr)
            sys.exit(UsageError.exit_code)
        from simulations import drills

        drills.main(sys.argv[2:])
    run(sys.argv[1:])
