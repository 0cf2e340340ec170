"""Text output for kinds."""

from __future__ import annotations

from typing import Any

from cli.output.render import one_line, table


def kind_list(found: list[dict[str, Any]]) -> str:
    rows = [
        (kind["name"], kind["help"], ", ".join(field["name"] for field in kind["fields"]))
        for kind in found
    ]
    return table(rows, ("KIND", "DESCRIPTION", "OWN FIELDS"))


def kind_add(kind: dict[str, Any]) -> str:
    fields = ", ".join(field["name"] for field in kind["fields"]) or "only the common ones"
    name = one_line(kind["name"])
    return f"✓ kind {name}, fields: {one_line(fields)}\n  next: mesh create TITLE --kind {name}"
