"""
Generate the tables of docs/reference/races.md from the field `race` of each writing operation.

A spec only names its rule. The texts are here, since many operations share one, and since every
command loads the specs. Run `python -m tools.races_reference`. A test fails if the page is out of
date.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from mesh.operations.spec import Operation
from mesh.operations.specs import OPERATIONS

PAGE: Final = Path(__file__).parent.parent / "docs/reference/races.md"
#: A comment with a table's name, that table's head, and its rows.
_TABLE: Final = re.compile(r"(?P<head><!-- (?P<name>\w+): generated.*\n\n(?:\|.*\n){2})(?:\|.*\n)*")

#: For each table of the page, its rules by the name that `Operation.race` gives.
RULES: Final[Mapping[str, Mapping[str, str]]] = {
    "seen": {
        "pause": "A resume lifts only the pauses and brakes that its author had seen",
        "question": (
            "An answer applies only to the questions that its author had seen. If two people "
            "answer one question, the agent gets both answers"
        ),
        "decision": (
            "The decision stands until work answers it, or until a caller who has seen the "
            "decision lifts it"
        ),
        "update": (
            "A change of status counts as the decision that it amounts to, such as a "
            "cancellation. Texts merge, and an addition to a set wins over a removal. For any "
            "other field, the later write wins"
        ),
        "comment": (
            "Both writes are kept. A comment ends only the incidents that its author had seen, "
            "and work that missed a correction is flagged"
        ),
        "archive": (
            "An archiving covers the work that its author had seen. An open task that was "
            "created, moved or edited meanwhile [needs a "
            "person](tasks/reports.md#work-that-was-archived-unseen), and one that was "
            "finished is flagged. The later move decides where the item is"
        ),
        "budget": (
            "An edit of a hard budget wins only over the limits that it names; for one limit, "
            "the later edit wins. An ordinary budget is replaced as a whole"
        ),
        "claim": (
            "Every node replays these writes in one order. A second result is kept as an alternate"
        ),
        "attempt": (
            "Each write belongs to one attempt or delivery, and changes no other attempt or "
            "delivery"
        ),
        "delivery": (
            "Each write affects only the delivery that it names. Approved work that has landed "
            "is done"
        ),
        "pull_request": "The rule of the row above applies to a pull request too",
    },
    "routes": {
        "as_claim": "As for claims and results",
        "as_update": (
            "As for an update. A task that was made to wait for a duplicate meanwhile waits "
            "for the original"
        ),
        "batch_begin": (
            "If machines that are apart begin one key in both ways, both ways go on. Of "
            "concurrent sizes, the largest counts"
        ),
        "batch_end": (
            "After concurrent calls with different inputs, the table may mix their rows until "
            "the batch is mapped again"
        ),
        "revert": "The write takes back only the landing that its author had seen",
        "as_answer": "As for an answer",
        "confirmation": (
            "As for a question. If one person answers yes and another no, the no counts, "
            "unless a run has already read the yes"
        ),
        "once": (
            "At most one run is [granted the "
            "call](python/steps.md#steps-that-run-at-most-once). A late result outweighs a yes "
            "that no run has acted on"
        ),
        "wait": "The wait belongs to one run, and changes no other run",
        "restart": (
            "Both sides create the same part, and the task goes on in the last one. A result "
            "or a cancellation wins; see [Restarts](python/waiting.md#restarts)"
        ),
        "suspend": (
            "As for `release`. A deferral wins against the wait. A claim, step or change of "
            "status that the run had not seen wakes the task, whose handler then waits again"
        ),
        "as_archive": "As for archiving",
        "as_cancel": "As for `cancel`, for each task that its author had seen",
    },
    "kept": {
        "on_failure": (
            "A task whose `on_failure` has begun counts as expired, even if another machine "
            "has redriven it. A run that has begun there goes on"
        ),
        "one_trigger": (
            "Two calls with the same parent and key create one trigger. Each setting of the "
            "trigger comes from the later call"
        ),
        "adds_task": (
            "Each call adds a task. If the schedule allows no overlap, calls in the same ten "
            "seconds of the clock create one, and other tasks run one after another"
        ),
        "adds_item": (
            "Each call adds an item. Two calls with the same parent and key create one item"
        ),
        "adds_message": (
            "Each call adds a message. Two with the same key count as one, and a message that "
            "its task has ended without reading flags the task"
        ),
        "changes_set": (
            "Each call changes a set. A removal affects only the members that its author had seen"
        ),
        "adds_record": "Each call adds a record about its own attempt",
        "executive": "Each run adds its comments, or a pause that stands like a person's",
        "grant": (
            "Grants add up, and a [revocation](operations/security.md#revocation) wins over "
            "the writes that it had not seen. A grant that it had not seen [keeps the member "
            "in](operations/security.md#who-stays), and raises an alert"
        ),
    },
    "later": {
        "own_report": "A node or holder reports on itself, so the last report is the current one",
        "repeats_git": (
            "These writes repeat what git or a check has said, and the lander corrects them "
            "when it next looks"
        ),
        "one_process": "One process is to have the role, and either process will do",
        "one_value": (
            "Both callers chose a value for the same thing, which can have only one. To keep a "
            "task waiting whatever others do, pause it"
        ),
        "whole_policy": (
            "Both callers may set that policy, and each call states the whole policy: one "
            "setting, budget, rate, gate or plan. Other policies are unchanged"
        ),
        "whole_definition": (
            "Each call replaces one whole definition. A mixture of two definitions would be "
            "neither caller's choice"
        ),
        "switch": (
            "Each call sets one switch that lifts no stop. The tasks that a trigger creates "
            "still obey pauses and budgets"
        ),
        "voters": (
            "An exclusive task keeps its own voters until they hand the task over to the new "
            "voters. A recovery warns that the task may run twice"
        ),
        "import": (
            "An import gives its writes the source's timestamps, so that a later edit in the "
            "mesh wins. A long text, such as a description, merges with an edit that the "
            "import had not seen"
        ),
    },
}


def _followers(operations: Iterable[Operation]) -> dict[str, list[str]]:
    """Return the names of the operations that follow each rule."""
    followers: dict[str, list[str]] = {race: [] for rules in RULES.values() for race in rules}
    for operation in operations:
        if operation.effect != "write":
            if operation.race:
                raise ValueError(f"{operation.name} does not write, so remove its `race`")
        elif operation.race in followers:
            followers[operation.race].append(operation.name)
        else:
            raise ValueError(
                f"{operation.name} writes, so its `race` must name one of the RULES in "
                "tools/races_reference.py"
            )
    if unused := [race for race, names in followers.items() if not names]:
        raise ValueError(f"no operation follows these RULES, so remove them: {', '.join(unused)}")
    return followers


def render(operations: Iterable[Operation] = OPERATIONS.values()) -> str:
    """
    Return the page with today's rows in each table.

    Raises:
        ValueError: A writing operation has no rule, or a rule has no writing operation.
    """
    followers = _followers(operations)

    def filled(table: re.Match[str]) -> str:
        return table["head"] + "".join(
            f"| {', '.join(f'`{name}`' for name in sorted(followers[race]))} | {rule} |\n"
            for race, rule in RULES[table["name"]].items()
        )

    return _TABLE.sub(filled, PAGE.read_text())


if __name__ == "__main__":
    PAGE.write_text(render())
