"""Sleeps last, each message is read once and in order, and only a yes leads to its action."""

from __future__ import annotations

from tests.judging.checkers.data import why_a_decision_is_lost
from tests.judging.findings import Finding, Findings, checker
from tests.judging.history import History, kinds
from tests.judging.ledger import Line


def _first(history: History, event: str, line: Line) -> Line:
    """Return the first *event* at the same place of the same task's program."""
    return next(it for it in history.of(line["key"], event) if it["at"] == line["at"])


@checker
def sleeps(history: History) -> Findings:
    """A sleep ends by its worker's clock, so it is judged only while the clocks are right."""
    for woke in history["woke"]:
        sleep = _first(history, "sleeps", woke)
        early_s = sleep["t"] + sleep["seconds"] - woke["t"]
        if early_s > history.spread_s / 5:
            faults = history.faults_anywhere(sleep["t"], woke["t"])
            if "clock" not in kinds(faults):
                yield Finding(f"{woke['key']} has woken {early_s:.1f} s early")


@checker
def messages(history: History) -> Findings:
    for end in history["end"]:
        got = end.get("got") or []
        sent = {it.get("value") for it in history.of(end["key"], "tries")}
        if len(set(got)) < len(got) or not sent.issuperset(got):
            yield Finding(f"{end['key']}: {end['run']} has read {got}")


@checker
def timeouts(history: History) -> Findings:
    """A `receive` does not time out while a message is waiting."""
    for received in history["received"]:
        key = received["key"]
        if received["message"] is not None or received is not _first(history, "received", received):
            continue
        if history.has_begun_afresh(key) or history.is_forked(key):
            continue
        listens = _first(history, "listens", received)
        deadline = received | {"t": listens["t"] + listens["seconds"]}
        for sent in history.decisions(key, "message"):
            if sent["value"] not in received["earlier"] and history.must_know(deadline, sent):
                yield Finding(f"{key} has missed {sent['value']} at {history.at(received['t'])}")


@checker
def unread_messages(history: History) -> Findings:
    """A task has read each host's messages in order, and is flagged if it has left any."""
    for final in history["final"]:
        key = final["key"]
        got = final.get("got")
        # A pruning removes the messages of the parts that a later start has replaced.
        if got is None or (history.has_begun_afresh(key) and history["pruned"]):
            continue
        sent = history.decisions(key, "message")
        unread = [it["value"] for it in sent if it["value"] not in got]
        # After a reopening, a task reads all its messages again, unless the earlier result stands.
        may_be_flagged = unread or "despite_reopening" in final["flags"]
        is_flagged = "unread_message" in final["flags"]
        if (unread and not is_flagged) or (is_flagged and not may_be_flagged):
            yield Finding(
                f"{key} has left {unread} unread, and has the flags {final['flags']}",
                why_a_decision_is_lost(history, key, "message"),
            )
        for host in sorted({it["host"] for it in sent}):
            own = [it["value"] for it in sent if it["host"] == host]
            read = [message for message in got if message in own]
            if read != own[: len(read)]:
                lost = why_a_decision_is_lost(history, key, "message")
                yield Finding(f"{key} has read {read} of {own}", lost)


@checker
def confirmations(history: History) -> Findings:
    for effect in history["effect"]:
        if question := effect.get("question"):
            answers = [answer for answer in history["answers"] if answer["text"] == question]
            # In virtual time, the effect can follow at the same instant.
            if not any(it["word"] == "yes" and it["t"] <= effect["t"] for it in answers):
                yield Finding(f"{effect['run']} has acted without a yes to {question!r}")
