"""Nothing that was acknowledged is lost, all hosts agree, and every task ends."""

from __future__ import annotations

from tests.judging.allowances import Allowance
from tests.judging.findings import Finding, Findings, checker
from tests.judging.history import History
from tests.judging.ledger import Line

PRUNED_STAGES = {"Pruned", "pruned_task"}
ENDED_STAGES = {"done", "cancelled", *PRUNED_STAGES}


@checker
def convergence(history: History) -> Findings:
    for settled in history["settled"]:
        hashes = set(settled["hashes"])
        if len(hashes) != 1 or None in hashes:
            yield Finding(f"the state hashes differ: {settled['hashes']}")
    for views in history["views"]:
        first, *others = views["by_host"].values()
        if any(other != first for other in others):
            yield Finding(f"the hosts show {views['key']} differently: {views['by_host']}")


@checker
def durable_tasks(history: History) -> Findings:
    stages = {final["key"]: final["stage"] for final in history["final"]}
    ended_by_hand = {it["key"] for it in history["tries"] if it["what"] in {"cancel", "archive"}}
    for ack in history.acks("task"):
        key = ack["key"]
        stage = stages.get(key)
        if stage == "NotFound":
            text = f"{key}, created on {ack['host']} at {history.at(ack['t'])}, is gone"
            yield Finding(text, why_lost(history, ack))
        elif key in ended_by_hand:
            continue
        elif stage == "cancelled":
            yield Finding(f"{key} is cancelled, but no person has cancelled it")
        elif stage in PRUNED_STAGES and history.of(key, "undone"):
            # A failed task is pruned once its `on_failure` has undone it.
            continue
        elif stage in ENDED_STAGES and not history.has_finished(key):
            yield Finding(f"{key} is {stage}, but was neither finished nor cancelled")


@checker
def results(history: History) -> Findings:
    for result in history["result"]:
        if result["digest"] not in {run.digest for run in history.runs[result["key"]]}:
            yield Finding(f"{result['key']} has a result that no run has returned")


def why_lost(history: History, ack: Line) -> Allowance | None:
    """A restore loses the writes that no peer had, and a revocation those that it has not seen."""
    faults = history.faults_of([ack["host"]], ack["t"], ack["t"])
    for loss in history.faults:
        if ack["host"] in loss.hosts and not loss.is_expiry:
            unsent_s = 120 if any(fault != loss for fault in faults) else 3
            if loss.kind == "restore" and loss.start - unsent_s <= ack["t"] <= loss.start:
                return Allowance.ONE_DISK
            if loss.kind == "revoke" and loss.start - unsent_s <= ack["t"]:
                return Allowance.REVOCATION
    return None


def why_a_decision_is_lost(history: History, key: str, *whats: str) -> Allowance | None:
    lost = (why_lost(history, ack) for ack in history.decisions(key, *whats))
    return next(filter(None, lost), None)


@checker
def liveness(history: History) -> Findings:
    # A task waits in vain for a message that a restore has lost.
    starved = {}
    for task in history["stuck"]:
        key = task["key"]
        if task["why"].endswith("waits for a message"):
            starved[key] = _why_a_message_is_lost(history, key)
        yield Finding(f"{key} is still {task['stage']}: {task['why']}", starved.get(key))
    for task in history["failed"]:
        yield Finding(f"{task['key']} is sound, but has failed: {task['failure']}")
    gone = {final["key"] for final in history["final"] if final["stage"] == "NotFound"}
    lost = {ack["key"]: ack for ack in history.acks("task") if ack["key"] in gone}
    for settled in history["settled"]:
        for key in settled["awaited"]:
            # The workload asks again after each `NotFound`, since the task may be on its way.
            allowance = why_lost(history, lost[key]) if key in lost else starved.get(key)
            yield Finding(f"the wait for the result of {key} has not ended", allowance)
    for process in history["hung"]:
        yield Finding(f"{process['life']} has not ended after SIGTERM")
    for leftover in history["leftover"]:
        yield Finding(f"all tasks have ended, but {leftover['what']} is still open")


def _why_a_message_is_lost(history: History, key: str) -> Allowance | None:
    """Excuse a task only if each copy and each use of one of its messages may be lost."""
    used = {it["step"] for it in history.of(key, "effect") if not why_lost(history, it)}
    sent = history.decisions(key, "message")
    for message in {ack["value"] for ack in sent}:
        copies = [ack for ack in sent if ack["value"] == message]
        if f"use {message}" not in used and all(why_lost(history, it) for it in copies):
            return Allowance.ONE_DISK
    return None
