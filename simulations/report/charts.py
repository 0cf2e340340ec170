"""
The charts of a report, rendered to SVG by matplotlib without a display.

The colours are Okabe and Ito's colour-blind-safe palette, and the axes or legend repeat whatever a
colour conveys.
"""

from __future__ import annotations

import io
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final

import matplotlib as mpl
from matplotlib.colors import BoundaryNorm, ListedColormap
from matplotlib.figure import Figure
from matplotlib.patches import Patch
from matplotlib.ticker import MaxNLocator

from simulations.checkers.starts import LOST_SHARE_MAX
from simulations.meters import DOWN, PAUSED

if TYPE_CHECKING:
    from simulations.sharing import SharingResult

BLUE = "#0072B2"
ORANGE = "#E69F00"
GREEN = "#009E73"
RED = "#D55E00"
PURPLE = "#CC79A7"
SKY = "#56B4E9"
COMPONENT_COLOURS: Final = (BLUE, ORANGE, GREEN, PURPLE, SKY, "#F0E442", "#999999", "#661100")
DOWN_COLOUR: Final = "#222222"
PAUSED_COLOUR: Final = "#DDDDDD"
WIDTH_IN: Final = 9.0
#: Longer runs are shown in minutes.
MINUTES_FROM_S: Final = 600
#: Characters of host names that fit on one line.
NAMES_MAX: Final = 100
#: The horizontal resolution of marks.
COLUMNS: Final = 400
_QUEUE_LABELS: Final = {
    "deferred": "entries behind a gap in their log",
    "waiting": "entries awaiting a grant",
    "parked": "future-dated entries",
    "undecided": "operations awaiting their item",
    "pending": "buffered writes",
}

ReportData = dict[str, Any]


def queue_label(name: str) -> str:
    """Return the label in charts and tables for the queue that `report.json` calls *name*."""
    return _QUEUE_LABELS.get(name, name)


def _svg(figure: Figure) -> str:
    buffer = io.StringIO()
    # With no date and fixed ids, the same run produces the same file.
    with mpl.rc_context({"svg.hashsalt": "worknode-mesh", "svg.fonttype": "none"}):
        figure.savefig(buffer, format="svg", metadata={"Date": None, "Creator": None})
    text = buffer.getvalue()
    return text[text.index("<svg") :]


def _axes(
    height_in: float, *, title: str, x: str, y: str, is_fitted: bool = True
) -> tuple[Figure, Any]:
    figure = Figure(figsize=(WIDTH_IN, height_in), layout="constrained" if is_fitted else None)
    axes = figure.subplots()
    axes.set_title(title, loc="left", fontsize=11)
    axes.set_xlabel(x)
    axes.set_ylabel(y)
    for side in ("top", "right"):
        axes.spines[side].set_visible(False)
    return figure, axes


def _unit(data: ReportData) -> int:
    """Return the unit of the charts' time axis in seconds: 60 for a long run, otherwise 1."""
    return 60 if data["samples"]["at_s"][-1] >= MINUTES_FROM_S else 1


def _over_time(data: ReportData, height_in: float, *, title: str, y: str) -> tuple[Figure, Any]:
    """Create a chart whose time axis is placed as in all others, so that their times line up."""
    unit = "minutes" if _unit(data) == 60 else "seconds"
    figure, axes = _axes(height_in, title=title, x=f"virtual {unit}", y=y, is_fitted=False)
    figure.subplots_adjust(0.15, 0.5 / height_in, 0.78, 1 - 0.3 / height_in)
    axes.set_xlim(0, data["samples"]["at_s"][-1] / _unit(data))
    return figure, axes


def reach(data: ReportData) -> str:
    """Chart network partitions over time: one row per host, one colour per connected component."""
    samples = data["samples"]
    hosts = data["hosts"]
    height = 1.4 + 0.22 * len(hosts) if len(hosts) <= 40 else 6.0
    figure, axes = _over_time(data, height, title="Connectivity", y="host")
    rows, components = _coloured(samples["reach"])
    colours = [PAUSED_COLOUR, DOWN_COLOUR, *COMPONENT_COLOURS]
    shown = ListedColormap(colours)
    norm = BoundaryNorm(range(-2, len(COMPONENT_COLOURS) + 1), shown.N)
    times = [at_s / _unit(data) for at_s in samples["at_s"]]
    axes.pcolormesh(
        [*times, 2 * times[-1] - times[-2] if len(times) > 1 else times[-1] + 1],
        [n - 0.5 for n in range(len(hosts) + 1)],
        rows,
        cmap=shown,
        norm=norm,
        rasterized=True,
    )
    if len(hosts) <= 40:
        axes.set_yticks(range(len(hosts)), hosts, fontsize=7)
    axes.invert_yaxis()
    names = ["largest group", *(f"group {n + 1}" for n in range(1, components))]
    marks = [
        Patch(color=COMPONENT_COLOURS[n % len(COMPONENT_COLOURS)], label=name)
        for n, name in enumerate(names)
    ]
    seen = {state for row in samples["reach"] for state in row}
    marks += [Patch(color=DOWN_COLOUR, label="down")] if DOWN in seen else []
    marks += [Patch(color=PAUSED_COLOUR, label="paused")] if PAUSED in seen else []
    axes.legend(
        handles=marks, loc="upper left", bbox_to_anchor=(1.0, 1.0), fontsize=7, frameon=False
    )
    return _svg(figure)


def _coloured(samples: Sequence[Sequence[int]]) -> tuple[list[list[int]], int]:
    """
    Return the connectivity chart's colour indexes by host and time, and the number of colours.

    Connected components are numbered from the largest; down and paused hosts are negative.
    """
    columns = []
    most = 1
    for states in samples:
        sizes: dict[int, int] = {}
        for state in states:
            if state >= 0:
                sizes[state] = sizes.get(state, 0) + 1
        ranked = sorted(sizes, key=lambda component: (-sizes[component], component))
        colour_index = {
            component: at % len(COMPONENT_COLOURS) for at, component in enumerate(ranked)
        }
        most = max(most, min(len(ranked), len(COMPONENT_COLOURS)))
        columns.append([colour_index[state] if state >= 0 else state for state in states])
    return [list(row) for row in zip(*columns, strict=True)], most


def strikes(data: ReportData) -> str:
    """Chart the injected faults: one row per kind, with each fault's duration and hosts."""
    result = data["result"]
    last_s = data["samples"]["at_s"][-1]
    counted: dict[str, int] = result["faults"]
    spans = _spans(data)
    kinds = list(dict.fromkeys([*(kind for kind, *_ in spans), *counted]))
    height = 1.2 + 0.24 * max(1, len(kinds))
    figure, axes = _over_time(data, height, title="Injected faults", y="")
    free_s = dict.fromkeys(kinds, 0.0)
    for (kind, begin_s, end_s), hosts in sorted(spans.items(), key=lambda span: span[0][1]):
        row = kinds.index(kind)
        left = begin_s / _unit(data)
        # Keep instantaneous faults visible.
        width = max(end_s - begin_s, last_s / COLUMNS) / _unit(data)
        axes.barh(row, width, left=left, height=0.7, color=SKY)
        host_names = ", ".join(data["hosts"][number] for number in hosts)
        # Place it after the previous label, unless that is too far from its bar.
        at_s = max(begin_s, free_s[kind])
        if at_s - begin_s < last_s / 20 and len(host_names) <= NAMES_MAX:
            axes.text(
                at_s / _unit(data), row, f" {host_names}", fontsize=7, va="center", clip_on=True
            )
            free_s[kind] = at_s + (len(host_names) + 2) * last_s / NAMES_MAX
    # Draw at most one mark per column.
    marks = {(round(at_s / last_s * COLUMNS), kind) for at_s, kind in data["faults"]}
    for row, kind in enumerate(kinds):
        places = sorted(at * last_s / COLUMNS / _unit(data) for at, name in marks if name == kind)
        axes.vlines(places, row + 0.2, row + 0.4, color=RED, lw=1.0)
    axes.set_yticks(range(len(kinds)), [f"{k} × {counted.get(k, 0):,}" for k in kinds], fontsize=8)
    axes.invert_yaxis()
    return _svg(figure)


def _spans(data: ReportData) -> dict[tuple[str, float, float], list[int]]:
    """Map each strike's (kind, start, end), in simulated seconds, to its hosts."""
    began_s = data["result"]["began_s"] or 0.0
    healed_s = data["result"]["healed_s"] or data["result"]["virtual_s"]
    found: dict[tuple[str, float, float], list[int]] = {}
    for item in data["strikes"]:
        begin_s = began_s + item["at_us"] / 1e6
        if begin_s > healed_s:
            # The run failed before this fault began.
            continue
        end_s = min(begin_s + item["for_us"] / 1e6, healed_s)
        found.setdefault((item["kind"], begin_s, end_s), []).extend(item["hosts"])
    return found


def divergence(data: ReportData) -> str:
    """Chart how many different replica states the running honest hosts have over time."""
    samples = data["samples"]
    unit_s = _unit(data)
    title = "Distinct states among the hosts"
    figure, axes = _over_time(data, 2.8, title=title, y="states")
    times = [at_s / unit_s for at_s in samples["at_s"]]
    # The wider line is drawn underneath, so that both are visible where they overlap.
    axes.step(
        times,
        samples["frontiers"],
        where="post",
        color=ORANGE,
        lw=3.2,
        label="distinct log contents",
    )
    axes.step(times, samples["states"], where="post", color=BLUE, lw=1.4, label="distinct states")
    if data["result"]["healed_s"] is not None:
        healed = data["result"]["healed_s"] / unit_s
        axes.axvline(healed, color=DOWN_COLOUR, lw=1, ls=":", label="workload and faults ended")
        if (took_s := data["result"]["converged_after_s"]) is not None:
            skipped_s = data["result"]["skipped_s"]
            label = f"converged {took_s:,.1f} s later"
            label += f"\n({skipped_s:,.0f} s of waiting not drawn)" if skipped_s else ""
            at = healed + (took_s - skipped_s) / unit_s
            axes.axvline(at, color=GREEN, lw=1, ls="--", label=label, clip_on=False)
    axes.set_ylim(bottom=0)
    axes.yaxis.set_major_locator(MaxNLocator(integer=True))
    axes.legend(loc="upper left", bbox_to_anchor=(1.0, 1.0), fontsize=7, frameon=False)
    return _svg(figure)


def traffic(data: ReportData) -> str:
    """Chart the messages and bytes that each host sent."""
    hosts = data["hosts"]
    sent = data["sent"]
    figure = Figure(figsize=(WIDTH_IN, 2.6), layout="constrained")
    for axes, key, colour, scale, unit in zip(
        figure.subplots(1, 2),
        ("messages", "bytes"),
        (BLUE, GREEN),
        (1, 1e6),
        ("messages", "MB"),
        strict=True,
    ):
        axes.bar(range(len(hosts)), [item[key] / scale for item in sent], color=colour, width=0.8)
        axes.set_title(f"Sent by each host: {unit}", loc="left", fontsize=11)
        axes.set_xlabel("host")
        for side in ("top", "right"):
            axes.spines[side].set_visible(False)
    return _svg(figure)


def queues(data: ReportData) -> str:
    """Chart the greatest depth of each kind of queue on any host, over time."""
    samples = data["samples"]
    title = "Greatest queue depth over all hosts"
    figure, axes = _over_time(data, 2.8, title=title, y="depth + 1 (log)")
    colours = (BLUE, ORANGE, GREEN, RED, PURPLE, SKY, "#999999", "#000000")
    for colour, (name, depths) in zip(colours, samples["queues"].items(), strict=False):
        if any(depths):
            axes.step(
                [at_s / _unit(data) for at_s in samples["at_s"]],
                [d + 1 for d in depths],
                where="post",
                lw=1,
                color=colour,
                label=queue_label(name),
            )
    axes.set_yscale("log")
    axes.legend(loc="upper left", bbox_to_anchor=(1.0, 1.0), fontsize=7, frameon=False)
    return _svg(figure)


def faults(data: ReportData) -> str:
    """Chart how often each kind of injected fault took effect."""
    counted: dict[str, int] = data["faults"]
    height = 1.2 + 0.22 * max(1, len(counted))
    figure, axes = _axes(height, title="Faults that took effect", x="occurrences", y="")
    names = sorted(counted, key=lambda name: counted[name])
    bars = axes.barh(names, [counted[name] for name in names], color=RED, height=0.7)
    axes.bar_label(bars, fontsize=7, padding=2)
    axes.xaxis.set_major_locator(MaxNLocator(integer=True))
    axes.tick_params(axis="y", labelsize=8)
    return _svg(figure)


def convergence(data: ReportData) -> str:
    """Chart a histogram of the time that hosts took to converge after faults ended, per run."""
    took = [value for value in data["converged_after_s"] if value is not None]
    figure, axes = _axes(
        2.6, title="Time to converge after all faults ended", x="virtual seconds", y="runs"
    )
    if took:
        axes.hist(took, bins=min(40, max(5, len(took) // 3)), color=GREEN, edgecolor="white")
    return _svg(figure)


def sharing(runs: Sequence[SharingResult]) -> str:
    """
    Chart the experiment in which all regions help one.

    It shows the time to finish all tasks, and how often an agent lost a race to claim one.
    """
    figure = Figure(figsize=(WIDTH_IN, 3.4), layout="constrained")
    long, lost = figure.subplots(1, 2)
    for colour, work_s in zip((BLUE, ORANGE), sorted({run.work_s for run in runs}), strict=False):
        matching = [run for run in runs if run.work_s == work_s]
        tasks_per_agent = [run.tasks / run.agents for run in matching]
        name = f"tasks of {work_s:g} s"
        long.plot(tasks_per_agent, [run.took_s for run in matching], "o-", color=colour, label=name)
        long.plot(
            tasks_per_agent,
            [run.bound_s for run in matching],
            "--",
            color=colour,
            label="… upper bound",
        )
        long.plot(
            tasks_per_agent, [run.best_s for run in matching], ":", color=colour, label="… ideal"
        )
        lost.plot(
            tasks_per_agent,
            [run.avoidable_lost_claims / run.tasks for run in matching],
            "o-",
            color=colour,
            label=name,
        )
    lost.axhline(LOST_SHARE_MAX, color=DOWN_COLOUR, ls="--", label="tolerated maximum")
    long.set_yscale("log")
    titles = "Time to finish all tasks (virtual seconds)", "Claims lost to a race, per task"
    for axes, title in zip((long, lost), titles, strict=True):
        axes.set_title(title, loc="left", fontsize=11)
        axes.set_xlabel("tasks per agent")
        axes.set_xscale("log", base=2)
        axes.xaxis.set_major_formatter("{x:g}")
        axes.legend(fontsize=7, frameon=False)
        for side in ("top", "right"):
            axes.spines[side].set_visible(False)
    lost.set_ylim(bottom=0)
    return _svg(figure)
