"""Text output for gates."""

from __future__ import annotations

from typing import Any, Final

from cli.output.render import done, one_line, short

_REQUIREMENTS: Final = {
    "run": "`{}` succeeds",
    "coverage": "{} % of the lines are covered",
    "report": "according to {}",
    "complexity": "complexity at most {}",
    "lines": "functions of at most {} lines",
    "documented": "public functions are documented",
    "review": "an agent reviews it: {}",
    "human": "a person approves",
    "where": "for tasks with {}",
}


def gate_add(data: dict[str, Any]) -> str:
    """Render the name and requirements of a gate."""
    requirements = [
        text.format(one_line(data[key])) for key, text in _REQUIREMENTS.items() if data.get(key)
    ]
    return f"{one_line(data['name'])}  of {one_line(data['of'])}: {', '.join(requirements)}"


def gate_remove(data: dict[str, Any]) -> str:
    return f"✓ removed {gate_add(data)}"


def gate_list(data: dict[str, Any]) -> str:
    lines = [gate_add(gate) for gate in data["gates"]] or ["no gates"]
    lines += [
        f"completed without passing the gates: {done('', task)[3:]}" for task in data["unattested"]
    ]
    return "\n".join(lines)


def gate_check(data: dict[str, Any]) -> str:
    if not data["findings"]:
        return f"✓ all gates pass  {one_line(data['title'])}"
    lines = "\n".join(f"- {one_line(finding)}" for finding in data["findings"])
    return f"{len(data['findings'])} findings  {one_line(data['title'])}\n{lines}"


gate_verdict = short
