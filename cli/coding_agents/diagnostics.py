"""The `mesh doctor` check that the configured coding agents do call their hooks."""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Final

from cli.coding_agents.hook_activity import FOLDERS_FILE
from cli.output.diagnostics import Finding
from mesh.core.durations import rounded_span
from mesh.features.coding_agents.hook_formats import START, moment_of

#: A start hook is missing if it last ran this long before the agent's latest hook.
MISSED_S: Final = 86_400.0


def check_hooks(home: Path, events: Mapping[str, Iterable[str]]) -> Iterator[Finding]:
    """
    Yield a `mesh doctor` result for each set-up coding agent: whether it calls its hooks.

    *events* has the names of the hooks that each agent should call.
    """
    now_s = time.time()
    for agent, names in events.items():
        folders_file = home / "hooks" / agent / FOLDERS_FILE
        if not folders_file.exists():
            continue
        ages = {}
        for name in names:
            marker = home / "hooks" / agent / name
            ages[name] = now_s - marker.stat().st_mtime if marker.exists() else None
        latest_s = min((age for age in ages.values() if age is not None), default=None)
        since_s = now_s - folders_file.stat().st_mtime
        missed = [
            name
            for name, age in ages.items()
            if moment_of(name) == START
            and (since_s if age is None else age - (latest_s or 0)) > MISSED_S
        ]
        summary = ", ".join(
            f"{name} {'never' if age is None else f'{rounded_span(age)} ago'}"
            for name, age in ages.items()
        )
        if latest_s is None:
            summary = f"not called yet, set up {rounded_span(since_s)} ago"
        remedy = (
            f"restart {agent} in {folders_file.read_text().splitlines()[-1]}; {_REMEDIES[agent]}"
        )
        yield Finding("hooks", not missed, f"{agent}: {summary}", remedy)


_REMEDIES: Final = {
    "claude": "run /hooks in the agent to list the hooks that it calls",
    "codex": "run /hooks in the agent and trust the hooks",
    "cursor": "the Hooks page of its settings shows their errors",
    "gemini": "run /hooks in the agent to list the hooks that it calls",
    "opencode": "its log names the plugins that failed to load",
}
