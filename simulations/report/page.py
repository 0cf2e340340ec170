"""The report page: charts and tables in one self-contained HTML file."""

from __future__ import annotations

import html
from collections.abc import Iterable, Sequence
from statistics import median
from typing import Any, Final

from simulations.report import charts
from simulations.task_outcomes import COLUMNS

_STYLE: Final = """
body { font: 15px/1.5 system-ui, sans-serif; max-width: 60rem; margin: 2rem auto; padding: 0 1rem;
       color: #222; background: #fff; }
h1 { font-size: 1.5rem; margin-bottom: .2rem; } h2 { font-size: 1.15rem; margin-top: 2.2rem; }
table { border-collapse: collapse; margin: .6rem 0; font-variant-numeric: tabular-nums; }
th, td { text-align: left; padding: .2rem .9rem .2rem 0; border-bottom: 1px solid #ddd; }
td.n { text-align: right; } code { background: #f3f3f3; padding: .1rem .3rem;
       overflow-wrap: anywhere; }
.good { color: #00664b; } .bad { color: #b22; font-weight: 600; }
svg { max-width: 100%; height: auto; }
p.note { color: #555; }
"""

_BARS: Final = (
    '<p class="note">Bars show the duration of each fault. Red marks and counts show '
    "when it took effect.</p>"
)
_STATES: Final = (
    '<p class="note">A value of 1 means that all running hosts agree, apart from malicious ones '
    "and those whose log a clone or a restored backup may have forked. "
    "Hosts with the same log entries may still differ in state: an entry with a future timestamp "
    "is not applied until that time.</p>"
)
_TASKS: Final = (
    '<p class="note">A duplicate is a finished run whose result lost to another. A takeover is a '
    "claim that replaced another agent's.</p>"
)

ReportData = dict[str, Any]


def page(run: ReportData, total: ReportData, machine: ReportData) -> str:
    """Render the HTML report: one simulation run in full, a summary of all, and resource use."""
    parts = [_head(run, total), *_run(run)]
    if total["runs"] > 1:
        parts += _all(total)
    parts.append(_machine(machine))
    body = "\n".join(parts)
    title = html.escape(f"{run['title']}, seed {run['result']['seed']}")
    return (
        '<!DOCTYPE html>\n<html lang="en"><head><meta charset="utf-8">'
        f"<title>Simulation: {title}</title><style>{_STYLE}</style></head>\n"
        f"<body>\n{body}\n</body></html>\n"
    )


def _head(run: ReportData, total: ReportData) -> str:
    result = run["result"]
    took = result["converged_after_s"]
    # The page may cover many runs, although it shows only one in full.
    broken = [
        f"seed {item['seed']}: {text}" for item in total["results"] for text in item["violations"]
    ]
    if broken:
        verdict = f'<p class="bad">Invariants violated: {len(broken)}</p>{_list(broken[:20])}'
    else:
        verdict = '<p class="good">No invariant was violated.</p>'
    healed = "did not converge" if took is None else f"{took:.1f} virtual seconds"
    rows = [
        ("hosts", f"{len(run['hosts'])}"),
        ("virtual time", f"{result['virtual_s'] / 60:.1f} minutes"),
        ("log entries written", f"{result['entries']:,}"),
        ("replicas diverged during the workload", _divergence(result)),
        ("converged after the workload and faults ended", healed),
        ("messages, bytes", f"{result['messages']:,}, {result['bytes'] / 1e6:.2f} MB"),
        ("sent by one host: messages", _spread([item["messages"] for item in run["sent"]], 1, "")),
        ("sent by one host: bytes", _spread([item["bytes"] for item in run["sent"]], 1000, " kB")),
        ("log entries sent, including repeats", _carried(run)),
        ("hash of all inputs (equal in identical runs)", result["trace_hash"]),
    ]
    name = html.escape(run["title"])
    return (
        f"<h1>{name}, seed {result['seed']}</h1>\n"
        f"<p>To reproduce: <code>{html.escape(run['command'])}</code></p>\n{verdict}\n"
        + _table(rows)
    )


def _machine(machine: ReportData) -> str:
    # The only line that differs between runs of the same seed.
    return (
        f'<p class="note" id="machine">On this machine: {machine["cpu_s"]} s of CPU, '
        f"{machine['memory_mb']:,} MB, Python {html.escape(machine['python'])}.</p>"
    )


def _spread(values: Sequence[int], scale: int, unit: str) -> str:
    least = min(values)
    middle = median(values)
    most = max(values)
    shown = [f"{value / scale:,.0f}{unit}" for value in (least, middle, most)]
    return f"min {shown[0]}, median {shown[1]}, max {shown[2]}"


def _divergence(result: ReportData) -> str:
    return f"{result['apart_s']:,} s, at most {result['apart_longest_s']:,} s in a row"


def _carried(run: ReportData) -> str:
    if run["redundancy"] is None:
        return "none"
    return f"{run['entries_carried']:,}, {run['redundancy']:.2f} × the minimum"


def _run(run: ReportData) -> list[str]:
    if not run["samples"]["at_s"]:
        return ['<p class="note">The run ended before any data was sampled.</p>']
    kinds = [
        (kind, f"{item['messages']:,}", f"{item['bytes'] / 1000:,.1f}")
        for kind, item in run["kinds"].items()
    ]
    marks = [(charts.queue_label(name), f"{depth:,}") for name, depth in run["high_water"].items()]
    return [
        *_tasks(run["result"]),
        *_work(run["result"]),
        "<h2>Faults</h2>",
        charts.strikes(run),
        _BARS,
        "<h2>The network</h2>",
        charts.reach(run),
        f'<p class="note">Hosts of one colour reach each other. {_worst(run)}</p>',
        "<h2>Divergence</h2>",
        charts.divergence(run),
        _STATES,
        "<h2>Messages and bytes</h2>",
        charts.traffic(run),
        _table(kinds, head=("message type", "number sent", "kB")),
        "<h2>Queues</h2>",
        charts.queues(run),
        _table(marks, head=("queue", "maximum over all hosts")),
    ]


def _tasks(result: ReportData) -> list[str]:
    if not result["tasks"]:
        return []
    rows = [
        (region, *(f"{counts[name]:,}" for name in COLUMNS))
        for region, counts in result["tasks"].items()
    ]
    return ["<h2>Tasks</h2>", _table(rows, head=("agents of", *COLUMNS)), _TASKS]


def _work(result: ReportData) -> list[str]:
    """Render which regions did whose tasks and how long it took, if tasks have regions."""
    if not result["worked"]:
        return []
    pairs = {tuple(name.split(" for ")): count for name, count in result["worked"].items()}
    regions = sorted({name for pair in pairs for name in pair})
    rows = [(at, *(f"{pairs.get((at, where), 0):,}" for where in regions)) for at in regions]
    times = [
        ("all tasks done", _done(result["makespan_s"])),
        ("without help between regions", _done(result["at_home_s"])),
        ("task restarts", f"{result['begun_again']:,}"),
        ("claims lost to a race", f"{result['lost_claims']:,}"),
    ]
    head = ("agents of", *(f"tasks of {where}" for where in regions))
    return ["<h2>Work by region</h2>", _table(rows, head=head), _table(times)]


def _done(seconds: float | None) -> str:
    return "not known" if seconds is None else f"{seconds:,.1f} virtual seconds"


def _worst(run: ReportData) -> str:
    times = run["samples"]["at_s"]
    if len(times) < 2:
        return ""
    return f"Each column shows the worst connectivity within {times[1] - times[0]:.1f} s."


def _all(total: ReportData) -> list[str]:
    minutes = f"{total['virtual_s'] / 60:,.0f} virtual minutes"
    return [
        f"<h2>All {total['runs']:,} runs</h2>",
        f"<p>{total['violations']} violated an invariant; {minutes} in total.</p>",
        charts.convergence(total),
        charts.faults(total),
    ]


def _list(items: Iterable[str]) -> str:
    return "<ul>" + "".join(f"<li>{html.escape(item)}</li>" for item in items) + "</ul>"


def _table(rows: Iterable[Sequence[str]], head: Sequence[str] = ()) -> str:
    top = "".join(f"<th>{html.escape(cell)}</th>" for cell in head)
    lines = [f"<tr>{top}</tr>"] if head else []
    for first, *rest in rows:
        cells = "".join(f'<td class="n">{html.escape(cell)}</td>' for cell in rest)
        lines.append(f"<tr><td>{html.escape(first)}</td>{cells}</tr>")
    return "<table>" + "".join(lines) + "</table>"
