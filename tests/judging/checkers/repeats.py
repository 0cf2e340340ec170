"""A run or a step is repeated only where the guarantees say so, and a verdict tells of it."""

from __future__ import annotations

import itertools
import math
from collections import defaultdict
from collections.abc import Iterator

from attrs import frozen

from tests.judging.allowances import Allowance
from tests.judging.checkers.data import why_lost
from tests.judging.findings import Finding, Findings, checker, named
from tests.judging.history import ALL, SKEW_S_MAX, Fault, History, Run, kinds
from tests.judging.ledger import Line
from tests.judging.programs import is_in_map, root_of

#: These faults keep no node from the others, so they excuse no repeat. A clock that is very far
#: behind, and the thread of a terminated program, are exceptions of their own.
HARMLESS_FAULTS = {"clock", "terminate", "latency"}
#: A claim that is parked for longer holds no task.
CLOCK_DIFFERENCE_S_MAX = 11 * 60
#: How long a node may take to stop a run.
STOPPING_S = 2
#: In virtual time, each wait takes a microsecond, and the ledger has milliseconds.
INSTANT_S = 0.01
#: These decisions end a claim, so that the task can begin again elsewhere.
CLAIM_ENDS = ("cancel", "archive", "release", "defer", "brake")


@frozen
class SecondStart:
    """A *run* that overlaps or repeats the *earlier* run of its task."""

    verb: str
    earlier: Run
    run: Run
    faults: list[Fault]


def _why_repeated(faults: list[Fault]) -> Allowance | None:
    causes = kinds(faults) - HARMLESS_FAULTS
    if causes - {"load", "kill", "kill_worker"}:
        return Allowance.APART
    if causes - {"load"}:
        return Allowance.HOLDER_GONE
    if causes:
        return Allowance.LATE_CLAIM
    if any(abs(fault.clock_offset_s) > CLOCK_DIFFERENCE_S_MAX for fault in faults):
        return Allowance.FAR_CLOCK
    return None


def was_stopped(history: History, run: Run, until: float = math.inf) -> bool:
    """Whether a person has ended the run's claim, by a decision that its host lacked at first."""
    start = {"host": run.host, "t": run.start}
    return any(
        decision["t"] <= until and not history.must_know(start, decision)
        for key in (run.key, root_of(run.key), ALL)
        for decision in history.decisions(key, *CLAIM_ENDS)
    )


def _has_gained_subtasks(history: History, run: Run) -> bool:
    """Whether the run's host may have seen an open subtask at the run's end."""
    subtasks = (key for key in history.runs if key.startswith(f"{run.key}/"))
    known_s = run.end - history.spread_s
    return any(
        not history.has_finished(key, known_s) or history.decisions(key, "approve", since=known_s)
        for key in subtasks
    )


def _was_reopened_apart(history: History, key: str) -> bool:
    return any(
        history.faults_of([reopening["host"]], reopening["t"], reopening["t"])
        for reopening in history.decisions(key, "reopen")
    )


def _second_starts(history: History) -> Iterator[SecondStart]:
    for key, runs in history.runs.items():
        for number, run in enumerate(runs):
            for earlier in reversed(runs[:number]):
                hosts = {earlier.host, run.host}
                if run.start < earlier.end:
                    faults = history.faults_of(hosts, earlier.start, run.start)
                    # The claim of a third run from beyond a split can have ended the earlier one's.
                    for rival in (it for it in runs[:number] if run.start < it.end):
                        if rival.host not in hosts:
                            apart = {earlier.host, rival.host}
                            faults += history.faults_of(apart, earlier.start, run.start)
                    yield SecondStart("overlaps", earlier, run, faults)
                    break
                if earlier.outcome == "done":
                    faults = history.faults_that_hide(hosts, earlier.end, run.start)
                    if not history.has_begun_afresh(key, run.start):
                        yield SecondStart("repeats", earlier, run, faults)
                    break


def _is_behind_another(second: SecondStart) -> bool:
    """Whether the earlier run's host has parked what the later run's host has written."""
    return any(
        fault.clock_offset_s > SKEW_S_MAX
        if second.run.host in fault.hosts
        else fault.clock_offset_s < -SKEW_S_MAX
        for fault in second.faults
    )


def _why_started_again(history: History, second: SecondStart) -> Allowance | None:
    earlier = second.earlier
    is_terminated = "terminate" in kinds(second.faults)
    if earlier.is_threaded and (is_terminated or was_stopped(history, earlier, second.run.start)):
        return Allowance.UNSTOPPABLE
    is_paying = any(it["run"] == earlier.name for it in history.of(earlier.key, "pays"))
    if is_paying and second.verb == "overlaps" and was_stopped(history, earlier, second.run.start):
        return Allowance.UNSTOPPABLE
    if allowance := _why_repeated(second.faults):
        return allowance
    if is_in_map(earlier.key) and _was_reopened_apart(history, root_of(earlier.key)):
        return Allowance.UNSEEN_CHILDREN
    is_brief = earlier.end - second.run.start <= STOPPING_S and earlier.host != second.run.host
    if is_brief and was_stopped(history, earlier, second.run.start):
        return Allowance.STILL_STOPPING
    is_behind = _is_behind_another(second)
    if is_behind and second.verb == "overlaps" and was_stopped(history, earlier, second.run.start):
        return Allowance.PARKED_DECISION
    return None


@checker
def second_starts(history: History) -> Findings:
    """A finished task runs again only after the subtasks that it has gained."""
    for second in _second_starts(history):
        run, earlier = second.run, second.earlier
        if second.verb == "repeats" and _has_gained_subtasks(history, earlier):
            continue
        yield Finding(
            f"{run.key}: {run.name} at {history.at(run.start)} {second.verb} {earlier.name} "
            f"({history.at(earlier.start)} to {history.at(earlier.end)}); {named(second.faults)}",
            _why_started_again(history, second),
        )


def _effects(history: History) -> dict[tuple[str, str], list[Line]]:
    """Return the beginnings of each effect, by its task and its step."""
    effects = defaultdict(list)
    refused = {(it["run"], it["step"]) for it in history["left"]}
    for effect in history["effect"]:
        if (effect["run"], effect["step"]) not in refused:
            effects[effect["key"], effect["step"]].append(effect)
    return effects


def _is_retried_unasked(history: History, earlier: Run, run: Run) -> bool:
    if earlier.outcome != "RuntimeError" or history.tasks.get(run.key, {}).get("retries") != 0:
        return False
    repairs = ("redrive", "fresh", "reopen", "rewind")
    return not (
        history.decisions(run.key, *repairs, since=earlier.start, until=run.start)
        or any(it.get("key") == run.key and earlier.end <= it["t"] for it in history["by_hand"])
    )


@checker
def exclusive_tasks(history: History) -> Findings:
    """No fault excuses these."""
    exclusive = set(filter(history.is_exclusive, history.runs))
    for key in sorted(exclusive):
        for earlier, run in itertools.pairwise(history.runs[key]):
            if run.start < earlier.end and not was_stopped(history, earlier, run.start):
                at = history.at(run.start)
                yield Finding(f"{key} is held by {earlier.name} and {run.name} at {at}")
            if _is_retried_unasked(history, earlier, run):
                yield Finding(f"{key} has no retries, but {run.name} retries {earlier.name}")
    for (key, step), effects in _effects(history).items():
        by_hand = [it["t"] for it in history["by_hand"] if it.get("key") == key]
        for first, second in itertools.pairwise(effects if key in exclusive else ()):
            is_answered = any(first["t"] < t <= second["t"] for t in by_hand)
            is_stopped = was_stopped(history, history.run_of(first), second["t"])
            if not (is_answered or is_stopped or history.has_begun_afresh(key, second["t"])):
                yield Finding(f"{key}: {second['run']} repeats {step!r} without a person")


@checker
def steps(history: History) -> Findings:
    stored = defaultdict(list)
    for step in history["stored"]:
        stored[step["key"], step["step"]].append(step)
    # Two machines may each have stored steps for these tasks. A stopping run stores none.
    diverged = {
        second.run.key
        for second in _second_starts(history)
        if _why_started_again(history, second) not in {None, Allowance.STILL_STOPPING}
    }
    for effect in history["effect"]:
        key = effect["key"]
        earlier = [step for step in stored[key, effect["step"]] if step["t"] < effect["t"]]
        if not earlier or history.has_begun_afresh(key, effect["t"]):
            continue
        last = earlier[-1]
        faults = history.faults_that_hide({last["host"], effect["host"]}, last["t"], effect["t"])
        allowance = None
        if key in diverged:
            allowance = Allowance.OTHER_STEPS
        elif _why_repeated(faults):
            allowance = Allowance.UNSEEN_STEP
            diverged.add(key)
        yield Finding(
            f"{key}: {effect['run']} repeats {effect['step']!r} at {history.at(effect['t'])}, "
            f"stored by {last['run']} at {history.at(last['t'])}; {named(faults)}",
            allowance,
        )


@checker
def shares(history: History) -> Findings:
    """With `when_apart=share`, no two hosts finish the same step."""
    for setting in history["shares"]:
        hosts = defaultdict(set)
        valid = defaultdict(set)
        for step in history["performed"]:
            hosts[step["key"], step["step"]].add(step["host"])
            if why_lost(history, step) is not Allowance.REVOCATION:
                valid[step["key"], step["step"]].add(step["host"])
        for (key, step), performers in hosts.items():
            if len(performers) == 1 or history.has_begun_afresh(key):
                continue
            if not any(was_stopped(history, run) for run in history.runs[key]):
                yield Finding(
                    f"{key}: {sorted(performers)} have each finished {step!r}",
                    Allowance.REVOCATION
                    if len(valid[key, step]) <= 1
                    else _why_shared_twice(history, key, is_by_region=setting["by_region"]),
                )


def _why_shared_twice(history: History, key: str, *, is_by_region: bool) -> Allowance | None:
    runs = history.runs[key]
    creations = itertools.combinations(history.decisions(key, "task"), 2)
    if any(not history.must_know(second, first) for first, second in creations):
        return Allowance.OUTSIDE_SHARES
    # A region's share does not depend on who was heard of last.
    if is_by_region:
        return None
    if runs[0].type == "alone" and history.is_forked(key):
        return Allowance.OUTSIDE_SHARES
    # A silent cut is noticed only after three heartbeats.
    delays_s = (run.start - fault.start for run in runs for fault in history.faults)
    if any(-1 <= delay_s <= 3 * history.heartbeat_s for delay_s in delays_s):
        return Allowance.OUTSIDE_SHARES
    return None


def _is_killed_between_steps(history: History, key: str) -> bool:
    """A step that has begun at the instant of a kill may not have reached its first line."""
    lines = [it for event in ("start", "stored", "received") for it in history.of(key, event)]
    return any(
        line["run"] == run.name and run.end - line["t"] < INSTANT_S
        for run in history.runs[key]
        if run.outcome == "killed"
        for line in lines
    )


@checker
def verdict(history: History) -> Findings:
    parts = {start["run"]: start["at"] for start in history["start"] if "at" in start}
    for said in history["verdict"]:
        for (key, step), effects in _effects(history).items():
            is_repeated = len(effects) > 1 and effects[0]["is_step"]
            is_reported = f"{key} {step}" in said["repeated"]
            # A verdict compares the steps of one part. Rival lines can use a message in two parts.
            is_due = is_repeated and len({parts.get(it["run"]) for it in effects}) < len(effects)
            # A later call that the provider has refused is a repeat, although it has no effect.
            is_repeated |= any(
                it["step"] == step and it["t"] > effects[0]["t"]
                for it in history.of(key, "refused")
            )
            # So is the call after one that its machine's rights have cut short.
            is_repeated |= any(it["step"] == step for it in history.of(key, "left"))
            if is_due and not is_reported and not history.has_begun_afresh(key):
                yield Finding(f"{key}: {step!r} ran {len(effects)} times, and the verdict omits it")
            elif is_reported and not is_repeated and not _is_killed_between_steps(history, key):
                yield Finding(f"{key}: {step!r} ran once, and the verdict says otherwise")
