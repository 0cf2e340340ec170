"""A reader of a task's stream ends with what the task has stored."""

from __future__ import annotations

from tests.judging.allowances import Allowance
from tests.judging.findings import Finding, Findings, checker
from tests.judging.history import History


@checker
def exact_streams(history: History) -> Findings:
    """
    Each step emits its value, and one item outside steps follows it.

    Where a confirmation is asked again, the later items outside steps are emitted again. The
    product does not match them with the earlier ones, so only the text is judged there.
    """
    for read in history["streamed"]:
        key = read["key"]
        has_text = read["text"] == "".join(read["trace"])
        surplus = read["between"] - len(read["trace"])
        if has_text and (surplus == 0 or (surplus < 0 and read["gaps"])):
            continue
        if has_text and surplus > 0 and _has_lost_a_yes(history, key):
            continue
        text = (
            f"the {read['reader']} reader of {key} has {read['text']!r} and {read['between']} "
            f"items outside steps, but the task has stored {read['trace']}"
        )
        yield Finding(text, _allowance(history, key, read["reader"], read["gaps"]))


def _has_lost_a_yes(history: History, key: str) -> bool:
    """Whether the task was rewound after a yes, which a rewind never keeps."""
    confirmed = (it["t"] for it in history.of(key, "effect") if it.get("question"))
    return any(history.rewinds(key, since=t) for t in confirmed)


def _allowance(history: History, key: str, reader: str, gaps: int) -> Allowance | None:
    if gaps and history["pruned"]:
        return Allowance.PRUNING
    has_restarted = any(end["outcome"] == "restarted" for end in history.of(key, "end"))
    # The reader may have a part from the side whose steps are ignored.
    may_have_other_part = reader == "live" or history.decisions(key, "reopen")
    if has_restarted and history.is_forked(key) and may_have_other_part:
        return Allowance.OTHER_STEPS
    return None
