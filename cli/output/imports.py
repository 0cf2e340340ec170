"""What people are shown of an import."""

from __future__ import annotations

from textwrap import wrap
from typing import Any

from cli.output.render import one_line


def imported(data: dict[str, Any]) -> str:
    """What an import did, with all that it has to say."""
    counts = [f"{data[key]} {key}" for key in ("created", "updated", "unchanged")]
    would = "would be: " if data.get("dry_run") else "✓ "
    lines = [f"{would}{', '.join(counts)}, {len(data['skipped'])} skipped"]
    if "counts" in data:
        found = [f"{count} {name}" for name, count in data["counts"].items() if type(count) is int]
        lines.append(f"found: {', '.join(found)}")
    for name, of in (("skipped", "left out"), ("warnings", "to look at")):
        if data[name]:
            lines.append(f"{of}:")
        lines += [f"  {_place(item)}{one_line(item['reason'])}" for item in data[name]]
        if rest := data.get(f"{name}_not_shown"):
            lines.append(f"  and {rest} more")
    if absent := data.get("absent"):
        count = len(absent) + data.get("absent_not_shown", 0)
        lines.append(f"imported before and no longer in the file, left as they are ({count}):")
        lines += wrap(one_line(", ".join(absent)), 100, initial_indent="  ", subsequent_indent="  ")
    return "\n".join(lines)


def _place(item: dict[str, Any]) -> str:
    return f"line {item['line']}: " if item["line"] else ""
