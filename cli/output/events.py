"""Text output for membranes."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cli.output.render import one_line

if TYPE_CHECKING:
    from mesh.features.events.membranes import MembraneView


def membrane_set(data: MembraneView) -> str:
    """
    Render a subtree's membrane.

    It lists the event types that may leave the subtree, renamed types, dropped fields, and the
    custom events that `mesh emit` may send.
    """
    where = f" where {data['where']}" if data["where"] else ""
    lines = [f"{data['of']}  version {data['version']}: {', '.join(data['pass'])}{where}"]
    lines += [f"  {name} is renamed to {new}" for name, new in data["rename"].items()]
    lines += [f"  {name} is dropped" for name in data["drop"]]
    for name, fields in data["accept"].items():
        lines.append(f"  accepts {name}{f' with {chr(44).join(fields)}' if fields else ''}")
    return "\n".join(map(one_line, lines))


def membrane_remove(data: MembraneView) -> str:
    return f"✓ removed from {one_line(data['of'])}"


def membrane_show(data: list[MembraneView]) -> str:
    return "\n".join(map(membrane_set, data)) or "no membrane applies: all events pass"
