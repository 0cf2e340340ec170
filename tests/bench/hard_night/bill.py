"""The mock provider's bill, by what each dollar has bought."""

from __future__ import annotations

from collections import Counter

NEEDED, LOOPS, LOOPS_BEYOND = "needed runs", "loops, within their caps", "loops, beyond their caps"


def by_cause(text, cap_usd):
    """
    Add up the lines `DOLLARS TASK ROLE` of a bill.

    A task needs one run in each role, and one more review after a conflict or a rejection.
    """
    causes, runs, looped = Counter(), Counter(), Counter()
    for usd, name, role in map(str.split, text.splitlines()):
        runs[name, role] += 1
        needed = 1
        if role == "review":
            needed += bool(runs[name, "conflict"]) + bool(runs[name, "rework"])
        if role == "loop":
            looped[name] += float(usd)
            cause = LOOPS if looped[name] <= cap_usd else LOOPS_BEYOND
        else:
            cause = NEEDED if runs[name, role] <= needed else f"repeated: {role}"
        causes[cause] += float(usd)
    return causes


def table(causes):
    rows = [f"| {cause} | ${usd:.2f} |" for cause, usd in causes.most_common()]
    share = causes[NEEDED] / ((causes.total() - causes[LOOPS]) or 1)
    summary = f"Apart from the loops' caps, {share:.0%} of the bill bought needed runs."
    return "\n".join(["| Cause | Billed |", "| --- | ---: |", *rows, "", summary])
