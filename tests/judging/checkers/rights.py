"""A restricted member needs nothing outside its subtree, and lost rights cost no attempt."""

from __future__ import annotations

from tests.judging.findings import Finding, Findings, checker
from tests.judging.history import History

_REFUSALS = ("permission denied", "revoked")


@checker
def rights(history: History) -> Findings:
    for write in history["refused_write"]:
        yield Finding(f"{write['host']} has tried to write outside its subtree: {write['text']}")
    for attempt in history["failed_attempt"]:
        if any(words in attempt["text"] for words in _REFUSALS):
            yield Finding(f"a refusal of its machine has failed {attempt['task']}")
