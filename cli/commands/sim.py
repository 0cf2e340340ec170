"""`mesh sim`: run the mesh's protocol in virtual time, with injected faults."""

from __future__ import annotations

import click

from cli import interrupts
from cli.app import App
from cli.parsing.options import command
from simulations import command as simulation
from simulations.report.writing import Measured, as_data
from simulations.run import Plan, Result
from simulations.shrink import command_of


@command("sim", epilog=simulation.EPILOG)
@simulation.options
@click.pass_context
def sim(context: click.Context, /, app: App, **options: object) -> None:
    """
    Simulate a mesh under faults, running the real protocol in virtual time.

    A run is determined by the program and the seed. If a guarantee is violated, the command that
    reproduces it is printed and the exit code is 1.
    """
    request = simulation.Request(**options)  # type: ignore[arg-type] # click has converted them
    simulation.prepare_report(request)
    plans = simulation.plans_of(request)
    by_seed = {plan.seed: plan for plan in plans}
    results: list[Result] = []
    smallest: dict[int, Plan] = {}
    measured: list[Measured] = []
    # Raise on a signal, so that the child processes are stopped too.
    with interrupts.raising():
        for result in simulation.run_all(request, plans, measured, app.progress):
            results.append(result)
            if len(plans) > 1:
                app.progress(f"{len(results)} of {len(plans)} runs")
            if not app.is_json:
                app.line(None, simulation.format_result(result))
            if result.violations:
                plan = by_seed[result.seed]
                smallest[plan.seed] = simulation.explain(
                    plan, result, app.note, app.progress, "mesh sim"
                )
    results.sort(key=lambda result: result.seed)
    if request.report:
        path = simulation.write_report(request, plans, results, measured)
        app.note(f"report: {path}")
    code = int(any(result.violations for result in results))
    if app.is_json:
        data = [{**as_data(r), "command": command_of(by_seed[r.seed])} for r in results]
        for item in data:
            if item["seed"] in smallest:
                item["smallest"] = command_of(smallest[item["seed"]])
        app.done(data if request.runs > 1 else data[0], code=code)
    context.exit(code)
