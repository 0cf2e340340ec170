"""
The rules for a batch: each run is recorded, billed, and has a cause; no sound task fails in vain.

They need to know each host's jobs and the provider's troubles, and that nothing but a person's stop
or a budget holds a task back. So they judge only a ledger with the line `batch`, which says so.
"""

from __future__ import annotations

import itertools
from collections import Counter
from functools import wraps

from mesh.features.agents.attempts import ATTEMPTS_LISTED_MAX
from tests.judging.checkers.decisions import holding_stops
from tests.judging.checkers.repeats import CLAIM_ENDS, INSTANT_S, was_stopped
from tests.judging.findings import Checker, Finding, Findings, checker, named
from tests.judging.history import ALL, Fault, History, Run
from tests.judging.ledger import Line
from tests.judging.programs import CALL_USD

#: A task may run again beside a synchronous handler whose claim has ended this long ago.
HELD_S = 12
#: A lease lasts three heartbeats, and a job takes an expired one over within two more.
TAKEOVER_BEATS = 3 + 2
#: From this death on, each death of a task's process uses an attempt.
DEATHS_MIN = 3
REFUSALS = {"StatusError", "APIConnectionError"}
ERRORS = {"RuntimeError", *REFUSALS}
INTERRUPTIONS = {"Halted", "Stopped", "CancelledError"}
RENEWALS = ("redrive", "fresh", "reopen")


def of_batches(function: Checker) -> Checker:
    @wraps(function)
    def check(history: History) -> Findings:
        return function(history) if history["batch"] else iter(())

    return checker(check)


def _lines_of(history: History, run: Run, *events: str) -> list[Line]:
    return [it for event in events for it in history.of(run.key, event) if it["run"] == run.name]


@of_batches
def recorded_runs(history: History) -> Findings:
    """Each call of a handler is a run of its own in `mesh show`."""
    calls = Counter((it["key"], it["host"], it.get("attempt")) for it in history["start"])
    for (key, host, attempt), count in calls.items():
        if count > 1 and attempt is not None:
            yield Finding(f"{key}: attempt {attempt} is called {count} times on {host}")
    for recorded in history["recorded"]:
        runs = {tuple(run) for run in recorded["runs"]}
        # A task that was spared for minutes has more runs than `show` lists.
        is_cut = len(runs) >= ATTEMPTS_LISTED_MAX
        last_unlisted = min(attempt for _, attempt in runs) if is_cut else 0
        for start in history.of(recorded["key"], "start"):
            if start["attempt"] > last_unlisted and (start["host"], start["attempt"]) not in runs:
                yield Finding(f"{start['key']}: {start['run']} is not among {sorted(runs)}")


@of_batches
def bills(history: History) -> Findings:
    """A task's cost has each `spend` of a run that did not die, also if that call has raised."""
    for recorded in history["recorded"]:
        spent = history.of(recorded["key"], "spent")
        killed = (run for run in history.runs[recorded["key"]] if run.outcome == "killed")
        under_way = sum(
            len(_lines_of(history, run, "spent")) > len(_lines_of(history, run, "counted"))
            for run in killed
        )
        calls = round(recorded["usd"] / CALL_USD)
        if not len(spent) - under_way <= calls <= len(spent):
            yield Finding(f"{recorded['key']} has the cost of {calls} of its {len(spent)} calls")


@of_batches
def runs_alone(history: History) -> Findings:
    """No task runs beside itself on one host, except beside a thread that was left behind."""
    for key, runs in history.runs.items():
        for earlier, run in itertools.combinations(runs, 2):
            if earlier.host != run.host or earlier.end <= run.start:
                continue
            held_since = run.start - HELD_S + INSTANT_S
            is_lost = history.faults_of([run.host], earlier.start, held_since)
            if not (earlier.is_threaded and (is_lost or was_stopped(history, earlier, held_since))):
                at = history.at(run.start)
                yield Finding(f"{key}: {run.name} starts beside {earlier.name} at {at}")


@of_batches
def causes(history: History) -> Findings:
    """A task runs again only for a named cause. `second_starts` judges runs after a result."""
    for key, runs in history.runs.items():
        for earlier, run in itertools.pairwise(runs):
            if earlier.end <= run.start and not _has_cause(history, earlier, run):
                at = history.at(earlier.end)
                yield Finding(f"{key}: {run.name} follows the {earlier.outcome} of {at}")


def _has_cause(history: History, earlier: Run, run: Run) -> bool:
    key = run.key
    if earlier.outcome in {"done", "killed"} or history.is_forked(key):
        return True
    # The call that gives a stop may return only after the run has ended.
    start = {"host": earlier.host, "t": earlier.start}
    stops = (history.decisions(it, *CLAIM_ENDS, until=earlier.end + INSTANT_S) for it in (key, ALL))
    if not all(history.must_know(start, stop) for stop in itertools.chain(*stops)):
        return True
    # Its claim may have been lost, or its program may have ended.
    if history.faults_of([earlier.host], earlier.start, earlier.end):
        return True
    if earlier.outcome in INTERRUPTIONS:
        return _is_waiting(history, earlier) or _may_be_stopped_by_budget(history, earlier)
    if earlier.outcome in ERRORS and history.tasks[key].get("retries") != 0:
        return True
    return bool(history.decisions(key, *RENEWALS, since=earlier.end, until=run.start))


def _is_waiting(history: History, run: Run) -> bool:
    waits = _lines_of(history, run, "asks", "sleeps")
    return len(waits) > len(_lines_of(history, run, "hears", "woke"))


def _may_be_stopped_by_budget(history: History, run: Run) -> bool:
    """Only a run with steps makes way for a cheaper task, since any other would be paid twice."""
    limits = [it["usd"] for it in history["limit"] if it["t"] <= run.start]
    if not limits:
        return False
    spent = [it for it in history["spent"] if it["t"] <= run.end]
    own_usd = CALL_USD * sum(it["key"] == run.key for it in spent)
    return (
        round(CALL_USD * len(spent), 2) >= limits[-1]
        or any(round(own_usd, 2) >= limit["usd"] for limit in history["limit_per_task"])
        # While any host is away, each has only its share.
        or bool(history.faults_anywhere(run.start, run.end))
        or bool(history.of(run.key, "stored"))
    )


@of_batches
def late_requests(history: History) -> Findings:
    """After a stop, a run makes at most one more request; two if it swallows `Stopped`."""
    late: Counter[tuple[str, float]] = Counter()
    made: Counter[str] = Counter()
    for request in history["requests"]:
        run = request["run"]
        made[run] += 1
        allowed = 2 if request["host"] in history["batch"][0]["stubborn"] else 1
        for what, since in _known_stops(history, request):
            # For these, a run's first `spend` does not raise.
            if what in {"budget", "brake"} and made[run] == 2:
                continue
            late[run, since] += 1
            if late[run, since] > allowed:
                at = history.at(request["t"])
                yield Finding(f"{request['key']}: {run} ignores the {what} at {at}")


def _known_stops(history: History, request: Line) -> list[tuple[str, float]]:
    stops = holding_stops(history, request, "cancel", "brake")
    known = [(stop["what"], stop["t"]) for stop in stops if history.must_know(request, stop)]
    for limit in [it for it in history["limit"] if it["t"] <= request["t"]][-1:]:
        counted = sum(history.must_know(request, call) for call in history["counted"])
        if counted >= round(limit["usd"] / CALL_USD):
            known.append(("budget", limit["t"]))
    return known


def _is_served(history: History, host: str, since: float, until: float) -> bool:
    return not any(
        host in it["hosts"] and it["kind"] != "hang" and it["t"] <= until and since <= it["end"]
        for it in history["trouble"]
    )


def _last_verdict(history: History, host: str, until: float) -> str:
    """Return the outcome of a host's latest run that has returned or raised an error."""
    ends = [it for it in history["end"] if it["host"] == host and it["t"] <= until]
    verdicts = [it["outcome"] for it in ends if it["outcome"] in {"done", *ERRORS}]
    return verdicts[-1] if verdicts else "done"


@of_batches
def sound_tasks(history: History) -> Findings:
    """No sound task fails while a healthy worker could do it."""
    for failure in history["given_up"]:
        key = failure["key"]
        runs = [run for run in history.runs[key] if run.start <= failure["t"]]
        refusals = [it for it in history.of(key, "refused") if it["t"] <= failure["t"]]
        is_bad = any(it["status"] == 400 for it in refusals)
        has_given_up = any(run.outcome == "Fail" for run in runs)
        if is_bad or has_given_up or history.tasks[key].get("retries") == 0:
            continue
        if not refusals:
            if sum(run.outcome == "killed" for run in runs) < DEATHS_MIN:
                yield Finding(f"{key} has failed without a cause")
            continue
        last = history.run_of(refusals[-1])
        since = last.start - history.heartbeat_s
        for host in history["batch"][0]["jobs"]:
            is_apart = history.faults_of({host, last.host}, since, last.end)
            # If its latest run was refused, nobody could know that it was cured.
            awaits_a_try = _last_verdict(history, host, last.end) in REFUSALS
            if _is_served(history, host, since, last.end) and not (is_apart or awaits_a_try):
                yield Finding(f"{key} has failed at {history.at(last.end)}, beside {host}")


@of_batches
def lost_runs(history: History) -> Findings:
    """An idle job takes over the run of a lost host within two heartbeats of its lease's end."""
    jobs = history["batch"][0]["jobs"]
    # A budget may hold the other hosts back.
    if history["limit"]:
        return
    # A later takeover of a task waits twice as long.
    for fault in sorted(history.faults, key=lambda fault: fault.start)[:1]:
        # A node that hears nobody at all waits longer, unless the connection was closed.
        if fault.kind == "terminate" or (fault.kind == "silence" and len(jobs) < 3):
            continue
        lost = _lost_host(history, fault)
        due = fault.start + TAKEOVER_BEATS * history.heartbeat_s
        if fault.end < due or history.faults_anywhere(fault.start, due) != [fault]:
            continue
        heirs = [host for host in jobs if host != lost and _has_idle_job(history, host, due)]
        for key, runs in history.runs.items() if heirs else ():
            known = [run for run in runs if run.start < fault.start - history.spread_s]
            is_lost = known and known[-1].host == lost and known[-1].end >= fault.start
            is_taken = any(run.host != lost and fault.start <= run.start <= due for run in runs)
            is_held = any(history.decisions(it, *CLAIM_ENDS, until=due) for it in (key, ALL))
            if is_lost and not (is_taken or is_held):
                yield Finding(f"{heirs} leave {key} until {history.at(due)}; {named([fault])}")


def _lost_host(history: History, fault: Fault) -> str:
    """Of two hosts that are apart, each has lost the other; return the one that was cut off."""
    line = next(it for it in history["fault"] if it["t"] == fault.start)
    return (line["hosts"] or line["pairs"][0])[0]


def _has_idle_job(history: History, host: str, until: float) -> bool:
    """Whether a healthy worker has had one for two heartbeats. Each 429 may have cost it a job."""
    since = until - 2 * history.heartbeat_s
    runs = itertools.chain.from_iterable(history.runs.values())
    busy = sum(run.host == host and run.start <= until and since <= run.end for run in runs)
    refusals = (it for it in history["refused"] if it["host"] == host and it["t"] <= until)
    withheld = sum(it["status"] == 429 for it in refusals)
    jobs = max(1, history["batch"][0]["jobs"][host] - withheld)
    # A worker whose latest run has failed may have paused itself.
    may_pause = any(_last_verdict(history, host, t) != "done" for t in (since, until))
    return busy < jobs and _is_served(history, host, since, until) and not may_pause


@of_batches
def lines_of_steps(history: History) -> Findings:
    """A run continues one line of steps, and the longest that it knows, also after a split."""
    for effect in (it for it in history["effect"] if "after" in it):
        key, after = effect["key"], effect["after"]
        # The run that has performed the step before this one has done so in the same line.
        befores = ([*it["after"], it["run"]] for it in history.of(key, "effect") if "after" in it)
        if after and after not in befores:
            yield Finding(f"{key}: {effect['run']} mixes two lines: {after}")
        if history.has_begun_afresh(key, effect["t"]):
            continue
        start = effect | {"t": history.run_of(effect).start}
        for stored in history.of(key, "stored"):
            is_same = (stored["step"], stored.get("after")) == (effect["step"], after)
            if is_same and history.must_know(start, stored):
                yield Finding(f"{key}: {effect['run']} repeats {effect['step']!r} of its line")


@of_batches
def refunds(history: History) -> Findings:
    """Each refund has a yes of its own. Without a fault or a fresh start, each yes causes one."""
    for key, runs in history.runs.items():
        answers = [it for it in history["answers"] if it["text"] == f"Refund {key}?"]
        yeses = [it for it in answers if it["word"] == "yes"]
        actions = set()
        for effect in history.of(key, "effect"):
            if effect["step"].startswith("refund"):
                actions.add(effect["step"])
                if len(actions) > sum(it["t"] <= effect["t"] for it in yeses):
                    yield Finding(f"{key}: {effect['run']} has acted without a yes of its own")
        if not answers or not history.has_finished(key) or history.has_begun_afresh(key):
            continue
        # Two people may have answered one question.
        is_contested = len({it["id"] for it in answers}) < len(answers)
        is_disturbed = history.faults_anywhere(runs[0].start, runs[-1].end)
        if len(actions) < len(yeses) and not (is_contested or is_disturbed):
            yield Finding(f"{key} has {len(actions)} actions for {len(yeses)} yeses")
