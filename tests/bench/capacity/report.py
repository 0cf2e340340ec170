"""The results as Markdown tables and as an SVG plot."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from html import escape
from typing import Final

from tests.bench.capacity.workload import LAG_S_MAX, Result, Trial

type Results = Mapping[str, Trial]

_WIDTH, _HEIGHT = 720, 400
_LEFT, _RIGHT, _TOP, _BOTTOM = 64, 28, 84, 48
_AGENTS: Final = (100, 300, 1_000, 3_000, 10_000, 40_000)
_SECONDS: Final = {0.01: "10 ms", 0.1: "100 ms", 1: "1 s", 10: "10 s"}
_COLOURS: Final = ("#1b6ca8", "#c0392b", "#7f8c8d", "#2e8b57", "#8e44ad")


def _figure(value: float, scale: float = 1, unit: str = "") -> str:
    value *= scale
    return f"{value:,.0f}{unit}" if abs(value) >= 10 else f"{value:.2g}{unit}"


def markdown(header: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    rule = ["---", *["---:"] * (len(header) - 1)]
    return "\n".join(f"| {' | '.join(row)} |" for row in (header, rule, *rows))


def _capacity(runs: Sequence[Result]) -> tuple[str, str]:
    """Return the most agents that were served in time, in a hold if any, and the fewest not."""
    held = [run for run in runs if run.is_held]
    served = max((run.agents for run in held or runs if run.keeps_up), default=0)
    failed = min(
        (run.agents for run in runs if run.agents > served and not run.keeps_up), default=0
    )
    return f"{served:,}" if served else "none", f"{failed:,}" if failed else "not reached"


def tables(results: Results) -> str:
    """Return a summary, and a table of all steps."""
    summary = [
        (
            name,
            *_capacity(trial.steps),
            f"{trial.aged_tasks:,}",
            f"{trial.entries_per_task:.1f}",
            *(f"{done:,} of {due:,}" for done, due in (trial.replayed, trial.local)),
            f"{trial.copies:,}",
            "{:,} of {:,}".format(*trial.gossip),
        )
        for name, trial in results.items()
    ]
    details = [
        (
            name,
            f"{step.agents:,}{', held' * step.is_held}",
            _figure(step.entries_per_s),
            *(_figure(s, 1e3, " ms") for s in (step.lag_s, step.delay_s)),
            *(_figure(s, unit=" s") for s in (step.index_s, step.search_s, step.copy_s)),
            *(_figure(share, 100, "%") for share in (step.cpu, step.generator_cpu)),
            _figure(step.memory_bytes, 2**-20, " MiB"),
        )
        for name, trial in results.items()
        for step in trial.steps
    ]
    top = (
        *("", "Agents served", "Overloaded at", "Finished tasks before", "Entries per task"),
        *("Replayed tasks completed", "Local tasks completed", "Files copied"),
        "Progress reports relayed",
    )
    header = (
        *("", "Agents", "Entries received per second", "Lag, p99", "Local delay, p99"),
        *("Index behind", "First search", "Copies behind", "CPU", "Generator CPU", "Memory"),
    )
    return f"{markdown(top, summary)}\n\n{markdown(header, details)}"


def _scaled(value: float, ticks: Sequence[float], start: float, end: float) -> float:
    """Place a value on a logarithmic axis, clamped to its ends."""
    share = math.log(max(value, ticks[0]) / ticks[0]) / math.log(ticks[-1] / ticks[0])
    return round(start + min(share, 1) * (end - start), 1)


def _x(agents: float) -> float:
    return _scaled(agents, _AGENTS, _LEFT + 12, _WIDTH - _RIGHT)


def _y(seconds: float) -> float:
    return _scaled(seconds, list(_SECONDS), _HEIGHT - _BOTTOM, _TOP)


def _text(x: float, y: float, content: str, anchor: str = "start", more: str = "") -> str:
    return f'<text x="{x}" y="{y}" text-anchor="{anchor}"{more}>{escape(content)}</text>'


def svg(results: Results) -> str:
    """Plot the greater of replication lag and local delay against the number of agents."""
    title = "Replication lag or delay of local calls, whichever is greater (99th percentile)"
    box = f'viewBox="0 0 {_WIDTH} {_HEIGHT}" font-family="sans-serif" font-size="12"'
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {box}>',
        f'<rect width="{_WIDTH}" height="{_HEIGHT}" fill="white"/>',
        _text(_LEFT, 22, title, more=' font-weight="bold"'),
        _text(_WIDTH / 2, _HEIGHT - 10, "Agents, 100 per machine (hollow: overloaded)", "middle"),
    ]
    for seconds, label in _SECONDS.items():
        stroke = '"#333" stroke-dasharray="5 4"' if seconds == LAG_S_MAX else '"#ddd"'
        parts.append(f'<path d="M{_LEFT} {_y(seconds)}H{_WIDTH - _RIGHT}" stroke={stroke}/>')
        parts.append(_text(_LEFT - 6, _y(seconds) + 4, label, "end"))
    parts += [_text(_x(n), _HEIGHT - _BOTTOM + 18, f"{n:,}", "middle") for n in _AGENTS]
    for number, (name, trial) in enumerate(results.items()):
        # Short steps often miss a snapshot, so they are no points of the same curve.
        runs = [step for step in trial.steps if step.is_held] or trial.steps
        colour = _COLOURS[number % len(_COLOURS)]
        path = "L".join(f"{_x(run.agents)} {_y(run.worst_s)}" for run in runs)
        parts.append(f'<path d="M{path}" fill="none" stroke="{colour}" stroke-width="2"/>')
        parts += [
            f'<circle cx="{_x(run.agents)}" cy="{_y(run.worst_s)}" r="3.5" stroke="{colour}"'
            f' stroke-width="1.5" fill="{colour if run.keeps_up else "white"}"/>'
            for run in runs
        ]
        x, y = _LEFT + number % 2 * 280, 44 + number // 2 * 16
        parts.append(f'<path d="M{x} {y - 4}h18" stroke="{colour}" stroke-width="3"/>')
        parts.append(_text(x + 24, y, f"{name}: {_capacity(runs)[0]}"))
    return "\n".join([*parts, "</svg>\n"])
