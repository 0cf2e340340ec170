"""The picture of a verdict: the faults, and each machine's runs over time."""

from __future__ import annotations

from pathlib import Path
from textwrap import shorten
from typing import Any, Final

from crdt.classes import frozen
from mesh.core.errors import Precondition
from mesh.testing.records import Call, Fault, HandlerRun

_COLOURS: Final = {
    "run": "#4c78a8",
    "run that repeats a step": "#d62728",
    "run that raised an error": "#7b4fa3",
}
_CUT: Final = "#fbe3c4"
_DOWN: Final = "#c8c8c8"
_UNITS: Final = (("days", 86_400), ("hours", 3_600), ("minutes", 60), ("seconds", 1))
#: A run is drawn at least this share of the whole time wide, so that it can be seen.
_WIDTH_MIN: Final = 0.003
#: The part of a machine's row that its runs fill.
_ROW_HEIGHT: Final = 0.8
#: With more cuts and changes, their labels would cover each other.
_LABELS_MAX: Final = 8
#: How many tasks with repeats are numbered and named, and the height of a line of their list.
_NAMED_MAX: Final = 12
_LINE_INCHES: Final = 0.16


@frozen
class Picture:
    """What there is to draw."""

    title: str
    nodes: list[str]
    faults: list[Fault]
    runs: list[HandlerRun]
    calls: list[Call]
    elapsed_s: float


def draw(picture: Picture, folder: Path) -> Path:
    """Write an SVG and a PNG into *folder*, and return the path of the SVG."""
    try:
        # Without pyplot, which would choose a backend for the whole process.
        from matplotlib.figure import Figure  # noqa: PLC0415 - an extra
    except ImportError:
        raise Precondition(
            "the picture needs the package matplotlib",
            hint="install it: pip install matplotlib",
        ) from None
    total_s = max(picture.elapsed_s, 1.0)
    unit, unit_s = next((it for it in _UNITS if total_s >= 3 * it[1]), _UNITS[-1])
    repeats = _repeated_steps(picture.calls)
    numbers = {task: number for number, task in enumerate(list(repeats)[:_NAMED_MAX], start=1)}
    lines = _list_of(repeats, numbers)
    height = 1.9 + 0.6 * len(picture.nodes) + _LINE_INCHES * len(lines)
    figure = Figure(figsize=(10, height), layout="constrained")
    axes = figure.subplots()
    if lines:
        axes.annotate(
            "\n".join(lines), (0, 0), (0, -36), xycoords="axes fraction",
            textcoords="offset points", va="top", fontsize=8, linespacing=1.4, parse_math=False,
        )  # fmt: skip
    labelled = [it for it in picture.faults if it.kind != "down"]
    for fault in picture.faults:
        _draw_fault(axes, fault, picture.nodes, unit_s)
    for number, fault in enumerate(labelled if len(labelled) <= _LABELS_MAX else ()):
        place = (fault.began_s / unit_s, -0.58 - 0.24 * (number % 2))
        axes.text(*place, f" {fault.text:.70}", fontsize=8, parse_math=False, clip_on=True)
    for row, node in enumerate(picture.nodes):
        _draw_runs(axes, picture, node, row, unit_s, numbers=numbers)
    axes.set(xlim=(0, total_s / unit_s), ylim=(len(picture.nodes) - 0.5, -1.05), xlabel=unit)
    axes.set_yticks(range(len(picture.nodes)), picture.nodes, parse_math=False)
    axes.spines[["top", "right"]].set_visible(False)
    axes.set_title(picture.title, fontsize=10, loc="left")
    handles, labels = axes.get_legend_handles_labels()
    if legend := dict(zip(labels, handles, strict=True)):
        where = "outside lower center"
        figure.legend(legend.values(), legend, loc=where, ncols=6, frameon=False, fontsize=9)
    folder.mkdir(parents=True, exist_ok=True)
    figure.savefig(folder / "verdict.png", dpi=130)
    figure.savefig(folder / "verdict.svg", metadata={"Date": None})
    return folder / "verdict.svg"


def _repeated_steps(calls: list[Call]) -> dict[str, list[str]]:
    """Return the repeated steps of each task, in the order of the first repeats."""
    steps: dict[str, list[str]] = {}
    for call in calls:
        if call.cause and call.step not in steps.setdefault(call.task, []):
            steps[call.task].append(call.step)
    return steps


def _list_of(repeats: dict[str, list[str]], numbers: dict[str, int]) -> list[str]:
    lines = [
        shorten(f"{number}: {task} repeats {', '.join(repeats[task])}", 150, placeholder=" …")
        for task, number in numbers.items()
    ]
    if len(repeats) > len(numbers):
        lines.append(f"… and {len(repeats) - len(numbers)} more")
    return lines


def _draw_fault(axes: Any, fault: Fault, nodes: list[str], unit_s: int) -> None:
    began = fault.began_s / unit_s
    ended = fault.ended_s / unit_s
    if fault.kind == "change":
        axes.axvline(began, color="#555555", linestyle=":", linewidth=1)
    elif fault.kind == "cut":
        axes.axvspan(began, ended, color=_CUT, linewidth=0, zorder=0, label="partition")
    else:
        rows = (nodes.index(fault.nodes[0]) - 0.5, 1)
        axes.broken_barh([(began, ended - began)], rows, color=_DOWN, zorder=1, label="node down")


def _draw_runs(
    axes: Any, picture: Picture, node: str, row: int, unit_s: int, *, numbers: dict[str, int]
) -> None:
    width_min_s = _WIDTH_MIN * picture.elapsed_s
    repeats = [it for it in picture.calls if it.cause and it.node == node]
    lanes = _lanes([it for it in picture.runs if it.node == node])
    height = _ROW_HEIGHT / max(len(lanes), 2)
    for number, lane in enumerate(lanes):
        top = row - height * len(lanes) / 2 + number * height
        bars: dict[str, list[tuple[float, float]]] = {label: [] for label in _COLOURS}
        for run in lane:
            times_s = (it.at_s for it in repeats if it.task == run.task)
            label = "run that raised an error" if run.ending == "raised" else "run"
            width_s = max(run.ended_s - run.began_s, width_min_s)
            if any(run.began_s <= it <= run.ended_s for it in times_s):
                label = "run that repeats a step"
                if run.task in numbers:
                    middle = ((run.began_s + width_s / 2) / unit_s, top + height / 2)
                    _draw_number(axes, numbers[run.task], middle)
            bars[label].append((run.began_s / unit_s, width_s / unit_s))
        for label, spans in bars.items():
            if spans:
                style = {"facecolor": _COLOURS[label], "edgecolor": "white", "linewidth": 0.4}
                axes.broken_barh(spans, (top, height), zorder=2, label=label, **style)


def _draw_number(axes: Any, number: int, middle: tuple[float, float]) -> None:
    # The box keeps the number readable on a bar that is narrower than it.
    box = {"facecolor": _COLOURS["run that repeats a step"], "linewidth": 0, "pad": 0.8}
    axes.text(*middle, str(number), color="white", fontsize=7, ha="center", va="center", bbox=box)


def _lanes(runs: list[HandlerRun]) -> list[list[HandlerRun]]:
    """Put runs that overlap into different lanes, as a machine's jobs."""
    lanes: list[list[HandlerRun]] = []
    for run in runs:
        lane = next((it for it in lanes if it[-1].ended_s <= run.began_s), None)
        if lane is None:
            lanes.append([run])
        else:
            lane.append(run)
    return lanes
