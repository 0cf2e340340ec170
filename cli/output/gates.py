"""What people are shown of gates."""

from __future__ import annotations

from typing import Any, Final

from cli.output.render import done, one_line, short

_ASKS: Final = {
    "run": "`{}` ends well",
    "coverage": "{} % of the lines are covered",
    "report": "as {} says",
    "complexity": "complexity at most {}",
    "lines": "functions of at most {} lines",
    "documented": "public functions are documented",
    "human": "a person approves",
    "where": "for tasks with {}",
}


def gate_add(data: dict[str, Any]) -> str:
    """Its name and what it asks for."""
    asks = [text.format(one_line(data[key])) for key, text in _ASKS.items() if data.get(key)]
    return f"{one_line(data['name'])}  of {one_line(data['of'])}: {', '.join(asks)}"


def gate_remove(data: dict[str, Any]) -> str:
    return f"✓ removed {gate_add(data)}"


def gate_list(data: dict[str, Any]) -> str:
    lines = [gate_add(gate) for gate in data["gates"]] or ["no gates"]
    lines += [f"completed without them: {done('', one)[3:]}" for one in data["unattested"]]
    return "\n".join(lines)


def gate_check(data: dict[str, Any]) -> str:
    """What does not hold, one by one."""
    if not data["findings"]:
        return f"✓ all gates hold  {one_line(data['title'])}"
    lines = "\n".join(f"- {one_line(one)}" for one in data["findings"])
    return f"{len(data['findings'])} findings  {one_line(data['title'])}\n{lines}"


gate_verdict = short
