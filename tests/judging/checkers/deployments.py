"""A patch leaves a task that is past it on its path, and a repair repeats no step that it keeps."""

from __future__ import annotations

from tests.judging.findings import Finding, Findings, checker
from tests.judging.history import FRESH_STARTS, History


@checker
def patches(history: History) -> Findings:
    for effect in history["effect"]:
        key = effect["key"]
        if "patch" not in effect or history.has_begun_afresh(key) or history.is_forked(key):
            continue
        for stored in history.of(key, "stored"):
            if stored.get("at", 0) > effect["patch"] and history.must_know(effect, stored):
                yield Finding(
                    f"{key}: {effect['run']} takes the new path at {history.at(effect['t'])}, "
                    f"although {stored['step']!r} is stored"
                )


@checker
def rewinds(history: History) -> Findings:
    for rewind in history.acks("rewind"):
        key = rewind["key"]
        if len(history.decisions(key, *FRESH_STARTS)) > 1:
            continue
        for effect in history.of(key, "effect"):
            if f"{key} {effect['step']}" in rewind["kept"] and history.must_know(effect, rewind):
                yield Finding(
                    f"{key}: {effect['run']} repeats {effect['step']!r} at "
                    f"{history.at(effect['t'])}, which the repair of {history.at(rewind['t'])} kept"
                )
