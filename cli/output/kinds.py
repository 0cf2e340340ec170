"""What people are shown of kinds."""

from __future__ import annotations

from typing import Any

from cli.output.render import one_line, table


def kind_list(found: list[dict[str, Any]]) -> str:
    """A table."""
    rows = [
        (kind["name"], kind["help"], ", ".join(field["name"] for field in kind["fields"]))
        for kind in found
    ]
    return table(rows, ("KIND", "WHAT", "FIELDS OF ITS OWN"))


def kind_add(kind: dict[str, Any]) -> str:
    """What it has, and how to go on."""
    fields = ", ".join(field["name"] for field in kind["fields"]) or "those of every kind"
    name = one_line(kind["name"])
    return f"✓ kind {name}, fields: {one_line(fields)}\n  next: mesh create TITLE --kind {name}"
