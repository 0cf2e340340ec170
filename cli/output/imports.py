"""The report of an import, as text."""

from __future__ import annotations

from textwrap import wrap
from typing import Any

from cli.output.render import one_line


def imported(report: dict[str, Any]) -> str:
    """Render an import's report: the counts, then what was skipped or caused a warning."""
    counts = [f"{report[key]} {key}" for key in ("created", "updated", "unchanged")]
    counts.append(f"{len(report['skipped']) + report.get('skipped_not_shown', 0)} skipped")
    if report["superseded"]:
        counts.append(f"{report['superseded']} superseded by newer lines")
    lines = [("dry run: " if report.get("dry_run") else "✓ ") + ", ".join(counts)]
    if "counts" in report:
        found = [f"{n} {name}" for name, n in report["counts"].items() if type(n) is int]
        lines.append(f"found: {', '.join(found)}")
    for key in ("skipped", "warnings"):
        if report[key]:
            lines.append(f"{key}:")
        lines += [f"  {_line(remark)}{one_line(remark['reason'])}" for remark in report[key]]
        if hidden := report.get(f"{key}_not_shown"):
            lines.append(f"  and {hidden} more")
    if columns := report.get("extra_columns"):
        lines += ["kept in the field source_extra:", *_indented(columns)]
    if absent := report.get("absent"):
        count = len(absent) + report.get("absent_not_shown", 0)
        lines.append(f"imported before and no longer in the file, left unchanged ({count}):")
        lines += _indented(absent)
    return "\n".join(lines)


def _line(remark: dict[str, Any]) -> str:
    return f"line {remark['line']}: " if remark["line"] else ""


def _indented(names: list[str]) -> list[str]:
    return wrap(one_line(", ".join(names)), 100, initial_indent="  ", subsequent_indent="  ")
