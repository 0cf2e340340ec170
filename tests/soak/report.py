"""What a run prints: each checker's findings, and how much the run has tried."""

from __future__ import annotations

import json
from collections import Counter
from typing import Any

from tests.judging.checkers import CHECKERS
from tests.judging.history import History
from tests.soak.checkers import GROWTH_MAX

VIOLATIONS_SHOWN_MAX = 8


def print_report(history: History) -> int:
    """Return the exit code: 2 if the run broke off, 1 after a violation, and otherwise 0."""
    has_violations = False
    for name, check in CHECKERS.items():
        findings = list(check(history))
        violations = [finding.text for finding in findings if not finding.allowance]
        has_violations |= bool(violations)
        print(f"FAIL {name}: {len(violations)}" if violations else f"ok   {name}")
        for text in violations[:VIOLATIONS_SHOWN_MAX]:
            print(f"       {text}")
        allowances = Counter(finding.allowance for finding in findings if finding.allowance)
        for allowance, count in allowances.items():
            print(f'       {count} allowed by the exception "{allowance.value}"')
    for name, value in totals(history).items():
        print(f"{name}: {json.dumps(value)}")
    for error in history["harness_error"]:
        print(error["trace"])
    if history["harness_error"] or not history["finished"]:
        print("The run broke off, so the checkers have seen only part of it.")
        return 2
    return int(has_violations)


def totals(history: History) -> dict[str, Any]:
    births = {line["life"]: line["t"] for line in history["born"]}
    nodes = {line["life"] for line in history["ready"]}
    deaths = [death for death in history["died"] if death["life"] in nodes]
    runs = [run for runs in history.runs.values() for run in runs]
    samples = history["sample"]
    return {
        "node_hours": round(sum(death["t"] - births[death["life"]] for death in deaths) / 3600, 2),
        "faults": Counter(fault.kind for fault in history.faults),
        "tasks": Counter({run.key: run.type for run in runs}.values()),
        "runs": Counter(run.outcome for run in runs),
        "acks": Counter(ack["what"] for ack in history["ack"]),
        "pruned_items": [pruning["items"] for pruning in history["pruned"]],
        "by_hand": Counter(action["action"] for action in history["by_hand"]),
        "settled_after_s": [round(settled["seconds"]) for settled in history["settled"]],
        "peaks": {
            measure: round(max((sample[measure] for sample in samples), default=0))
            for measure in (*GROWTH_MAX, "load")
        },
        "stalls": len(history.stalls),
    }
