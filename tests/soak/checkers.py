"""The checkers. Each reads a history, and yields what a user would not expect to find in it."""

from __future__ import annotations

import itertools
import math
import statistics
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator

from attrs import frozen

from tests.soak.allowances import Allowance
from tests.soak.history import Fault, History, Run, kinds
from tests.soak.ledger import Line
from tests.soak.service import (
    CALL_USD,
    CORE,
    HEARTBEAT_S,
    JOBS,
    MESSAGES,
    RATE_PERIOD_S,
    RATE_STARTS,
    REGIONS,
    SAMPLE_S,
)

#: These faults keep no node from the others, so they excuse no repeat. A clock that is very far
#: behind, and the thread of a terminated program, have sentences of their own.
HARMLESS_FAULTS = {"clock", "terminate", "latency"}
#: A claim that is parked for longer holds no task.
CLOCK_DIFFERENCE_S_MAX = 11 * 60
#: These faults can lose the record of what a host has spent.
FORGETFUL_FAULTS = {"kill", "kill_worker", "restore", "clone", "revoke"}
#: The ways in which the mesh ends a sound handler's run.
SOUND_OUTCOMES = {"done", "restarted", "Halted", "Stopped", "CancelledError"}
#: The errors with which a program may end, since only a person can help it.
LAST_WORDS = {
    "revoked read and write access": Allowance.REVOKED_LOOP,
    "older than what its peers hold": Allowance.HOME_RESTORED,
    "has forked": Allowance.HOME_RESTORED,
    "hold different entries": Allowance.HOME_RESTORED,
}
ENDED_STAGES = {"done", "cancelled", "Pruned", "pruned_task"}
GROWTH_MAX = {"mib": 100, "threads": 30, "files": 60}
#: A process that lives this long has filled its caches in its first half, and then grows little.
LONG_LIFE_S = 50 * 60
LATE_GROWTH_MAX = 0.1


@frozen
class Finding:
    """It is a violation, unless a sentence of the manual allows it."""

    text: str
    allowance: Allowance | None = None


Findings = Iterator[Finding]
Checker = Callable[[History], Findings]
CHECKERS: dict[str, Checker] = {}


def checker(function: Checker) -> Checker:
    CHECKERS[function.__name__] = function
    return function


def _named(faults: list[Fault]) -> str:
    return f"faults: {', '.join(sorted(kinds(faults))) or 'none'}"


# Data.


@checker
def convergence(history: History) -> Findings:
    for settled in history["settled"]:
        hashes = set(settled["hashes"])
        if len(hashes) != 1 or None in hashes:
            yield Finding(f"the state hashes differ: {settled['hashes']}")


@checker
def durable_tasks(history: History) -> Findings:
    stages = {final["key"]: final["stage"] for final in history["final"]}
    cancelled = {cancel["key"] for cancel in history["cancels"]}
    for ack in history.acks("task"):
        key = ack["key"]
        stage = stages.get(key)
        is_finished = any(run.outcome == "done" for run in history.runs[key])
        if stage == "NotFound":
            text = f"{key}, created on {ack['host']} at {history.at(ack['t'])}, is gone"
            yield Finding(text, _why_lost(history, ack))
        elif stage in ENDED_STAGES and not is_finished and key not in cancelled:
            yield Finding(f"{key} is {stage}, but was neither finished nor cancelled")


@checker
def results(history: History) -> Findings:
    for result in history["result"]:
        if result["digest"] not in {run.digest for run in history.runs[result["key"]]}:
            yield Finding(f"{result['key']} has a result that no run has returned")


@checker
def durable_edits(history: History) -> Findings:
    for card in history["card"]:
        if not card["is_on_board"]:
            yield Finding(f"{card['card']} has fallen out of the tree")
        for what in ("labels", "comments", "file"):
            for ack in history.acks(what):
                count = card[what].count(ack["value"])
                if ack["card"] == card["card"] and count != 1:
                    yield Finding(
                        f"{ack['value']} of {ack['host']} at {history.at(ack['t'])} is {count} "
                        f"times in the {what} of {card['card']}",
                        _why_lost(history, ack) if count == 0 else None,
                    )


def _why_lost(history: History, ack: Line) -> Allowance | None:
    """A restore loses the writes that no peer had."""
    faults = history.faults_of([ack["host"]], ack["t"], ack["t"])
    for restore in history.faults:
        if restore.kind == "restore" and ack["host"] in restore.hosts:
            was_disturbed = any(fault != restore for fault in faults)
            unsent_s = 120 if was_disturbed else 3
            if restore.start - unsent_s <= ack["t"] <= restore.start:
                return Allowance.ONE_DISK
    return None


# Runs.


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
            allowance = _why_lost(history, lost[key]) if key in lost else starved.get(key)
            yield Finding(f"the wait for the result of {key} has not ended", allowance)
    for process in history["hung"]:
        yield Finding(f"{process['life']} has not ended after SIGTERM")


def _why_a_message_is_lost(history: History, key: str) -> Allowance | None:
    """Excuse a task only if each copy and each use of one of its messages may be lost."""
    effects = (effect for effect in history["effect"] if effect["key"] == key)
    used = {effect["step"] for effect in effects if not _why_lost(history, effect)}
    sent = [ack for ack in history.acks("message") if ack["key"] == key]
    for message in MESSAGES:
        copies = [ack for ack in sent if ack["value"] == message]
        if f"use {message}" not in used and copies and all(_why_lost(history, it) for it in copies):
            return Allowance.ONE_DISK
    return None


@frozen
class SecondStart:
    """A *run* that overlaps or repeats the *earlier* run of its task."""

    verb: str
    earlier: Run
    run: Run
    faults: list[Fault]

    @property
    def allowance(self) -> Allowance | None:
        if self.earlier.type == "threaded" and "terminate" in kinds(self.faults):
            return Allowance.ABANDONED_THREAD
        return _why_repeated(self.faults)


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


def _second_starts(history: History) -> Iterator[SecondStart]:
    for runs in history.runs.values():
        for number, run in enumerate(runs):
            for earlier in reversed(runs[:number]):
                hosts = {earlier.host, run.host}
                if run.start < earlier.end:
                    faults = history.faults_of(hosts, earlier.start, run.start)
                    yield SecondStart("overlaps", earlier, run, faults)
                    break
                if earlier.outcome == "done":
                    faults = history.faults_that_hide(hosts, earlier.end, run.start)
                    yield SecondStart("repeats", earlier, run, faults)
                    break


@checker
def second_starts(history: History) -> Findings:
    for second in _second_starts(history):
        run, earlier = second.run, second.earlier
        yield Finding(
            f"{run.key}: {run.name} at {history.at(run.start)} {second.verb} {earlier.name} "
            f"({history.at(earlier.start)} to {history.at(earlier.end)}); {_named(second.faults)}",
            second.allowance,
        )


@checker
def exclusive_tasks(history: History) -> Findings:
    """No fault excuses these. A task with a key has another type, since it is not exclusive."""
    for key, runs in history.runs.items():
        answers = [action["t"] for action in history["by_hand"] if action.get("key") == key]
        for earlier, run in itertools.pairwise(runs):
            if run.type != "exclusive":
                continue
            if run.start < earlier.end:
                at = history.at(run.start)
                yield Finding(f"{key} is held by {earlier.name} and {run.name} at {at}")
            elif not any(earlier.start < answer <= run.start for answer in answers):
                yield Finding(
                    f"{key}: {run.name} follows {earlier.name} ({earlier.outcome}) without a person"
                )


# Steps and waits.


@checker
def steps(history: History) -> Findings:
    stored = defaultdict(list)
    for step in history["stored"]:
        stored[step["key"], step["step"]].append(step)
    # Two machines may each have stored steps for these tasks.
    diverged = {second.run.key for second in _second_starts(history) if second.allowance}
    for effect in history["effect"]:
        key = effect["key"]
        earlier = [step for step in stored[key, effect["step"]] if step["t"] < effect["t"]]
        if not earlier:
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
            f"stored by {last['run']} at {history.at(last['t'])}; {_named(faults)}",
            allowance,
        )


@checker
def sleeps(history: History) -> Findings:
    first_sleeps = {sleep["key"]: sleep for sleep in reversed(history["sleeps"])}
    for effect in history["effect"]:
        if effect["step"] == "after":
            sleep = first_sleeps[effect["key"]]
            early_s = sleep["t"] + sleep["seconds"] - effect["t"]
            if early_s > 1:
                faults = history.faults_of(REGIONS, sleep["t"], effect["t"])
                allowance = Allowance.WORKERS_CLOCK if "clock" in kinds(faults) else None
                yield Finding(f"{effect['key']} has woken {early_s:.0f} s early", allowance)


@checker
def messages(history: History) -> Findings:
    for end in history["end"]:
        if end.get("got") and sorted(end["got"]) != list(MESSAGES):
            yield Finding(f"{end['key']}: {end['run']} has read {end['got']}")


@checker
def confirmations(history: History) -> Findings:
    for effect in history["effect"]:
        question = effect["step"]
        if question.startswith("Pay "):
            answers = [answer for answer in history["answers"] if answer["text"] == question]
            # In virtual time, the effect can follow at the same instant.
            if not any(it["word"] == "yes" and it["t"] <= effect["t"] for it in answers):
                yield Finding(f"{effect['run']} has acted without a yes to {question!r}")


# Limits and schedules.


@checker
def budget(history: History) -> Findings:
    calls = history["spent"]
    for count, call in enumerate(calls, 1):
        limit_usd = max(limit["usd"] for limit in history["limit"] if limit["t"] <= call["t"])
        calls_max = round(limit_usd / CALL_USD)
        if count > calls_max:
            used_up = calls[calls_max - 1]["t"]
            excess = count - calls_max
            bound = sum(_may_be_uncounted(history, other, used_up) for other in calls[:count])
            yield Finding(
                f"{call['run']} at {history.at(call['t'])} is {excess} calls over the budget; "
                f"the bound is {bound}",
                Allowance.HARD_BUDGET if excess <= bound else None,
            )


def _may_be_uncounted(history: History, call: Line, used_up: float) -> bool:
    """Whether *call* came within two heartbeats of the limit, or a minute before a host's loss."""
    if used_up < call["t"] <= used_up + 2 * HEARTBEAT_S:
        return True
    return any(
        call["host"] in fault.hosts and fault.start - 60 <= call["t"] <= fault.end
        for fault in history.faults
        if fault.kind in FORGETFUL_FAULTS
    )


@checker
def rate(history: History) -> Findings:
    # A handler starts a little after its claim, so the window is shorter than the period.
    window_s = RATE_PERIOD_S - 3
    starts = [start for start in history["start"] if start["type"] == "rated"]
    for start in starts:
        now = start["t"]
        hosts = Counter(other["host"] for other in starts if 0 <= now - other["t"] < window_s)
        if hosts.total() > RATE_STARTS:
            faults = history.faults_of(REGIONS, now - RATE_PERIOD_S, now)
            may_be_apart = bool(kinds(faults) - HARMLESS_FAULTS)
            is_rate_per_side = may_be_apart and max(hosts.values()) <= RATE_STARTS + JOBS
            yield Finding(
                f"{dict(hosts)} starts within one period at {history.at(now)}; {_named(faults)}",
                Allowance.RATE_APART if is_rate_per_side else None,
            )


@checker
def schedule(history: History) -> Findings:
    tasks = defaultdict(set)
    for start in history["start"]:
        if start["type"] == "cron":
            tasks[start["key"]].add(start["task"])
    for title, ids in tasks.items():
        if len(ids) > 1:
            yield Finding(f"{title} has made {len(ids)} tasks")
    if len(history["schedule"]) == 2:
        created_s, archived_s = (line["wall"] for line in history["schedule"])
        tick_s = history["schedule"][0]["tick_s"]
        # A firing may still be on its way when the schedule is archived.
        for tick in range(int(created_s // tick_s) + 1, int((archived_s - 20) // tick_s) + 1):
            title = time.strftime("tick %Y-%m-%d %H:%M", time.localtime(tick * tick_s))
            if title not in tasks:
                yield Finding(f"{title} has made no task that ran")


# Processes.


def _why_refused(words: str) -> Allowance | None:
    return next((LAST_WORDS[error] for error in LAST_WORDS if error in words), None)


@checker
def deaths(history: History) -> Findings:
    for death in history["died"]:
        if not death["was_ordered"]:
            words = " ".join(death["last_words"].split())
            faults = history.faults_of([death["host"]], death["t"], death["t"])
            allowance = _why_refused(words)
            was_ready = any(line["life"] == death["life"] for line in history["ready"])
            is_cut_off = any(fault.pairs or fault.kind == "kill_relay" for fault in faults)
            if "join" in kinds(faults) and is_cut_off and not was_ready:
                allowance = Allowance.NO_MEMBER_AT_JOIN
            yield Finding(
                f"{death['life']} has ended by itself at {history.at(death['t'])} with the code "
                f"{death['code']}; {_named(faults)}: {words[-200:]}",
                allowance,
            )


@checker
def errors(history: History) -> Findings:
    for error in history["error"]:
        is_missing_result = (error["method"], error["error"]) == ("result", "NotFound")
        blames_another_task = is_missing_result and error["subject"] not in error["message"]
        if error["error"] == "Unexpected" or blames_another_task:
            call = f"{error['method']}({error['subject']})"
            is_released = any(line["host"] == error["host"] for line in history["released"])
            yield Finding(
                f"{call} on {error['host']} has raised: {error['message'][-200:]}",
                Allowance.RELEASED_WAITS if blames_another_task and is_released else None,
            )
    for end in history["end"]:
        if end["outcome"] not in SOUND_OUTCOMES:
            faults = history.faults_of([end["host"]], end["t"], end["t"])
            yield Finding(
                f"{end['key']}: {end['run']} at {history.at(end['t'])} got {end['outcome']}; "
                f"{_named(faults)}: {end['message'][:120]}",
                Allowance.REVOKED if "revoke" in kinds(faults) else _why_refused(end["message"]),
            )
    for error in history["internal_error"]:
        yield Finding(f"{error['log']} has {error['count']} of {error['error']}")


@checker
def resources(history: History) -> Findings:
    samples_by_life = defaultdict(list)
    for sample in history["sample"]:
        samples_by_life[sample["life"]].append(sample)
    for life, samples in samples_by_life.items():
        for resource, growth_max in GROWTH_MAX.items():
            early = max(sample[resource] for sample in samples[:4])
            late = min(sample[resource] for sample in samples[-4:])
            if late > early + growth_max:
                yield Finding(f"{life}: {resource} grew from {early} to {late}")
        if samples[-1]["t"] - samples[0]["t"] >= LONG_LIFE_S:
            for resource, (middle, last) in second_half(samples).items():
                if last > middle * (1 + LATE_GROWTH_MAX):
                    yield Finding(
                        f"{life}: {resource} grew from {middle} to {last} in its second half"
                    )


def second_half(samples: list[Line]) -> dict[str, tuple[float, float]]:
    """Return each resource's median in the last tenth of a life's first half, and of its second."""
    half = len(samples) // 2
    count = max(1, half // 10)
    ends = (samples[half - count : half], samples[-count:])
    return {
        resource: tuple(statistics.median(sample[resource] for sample in end) for end in ends)
        for resource in GROWTH_MAX
    }


# What the mesh tells a person.


@checker
def final_health(history: History) -> Findings:
    for health in history["final_health"]:
        for check, found in health["problems"]:
            # That check names flagged tasks, which do need a person.
            if check != "landing":
                yield Finding(f"{health['host']} still says {check}: {found}")
    for alert in history["open_alert"]:
        yield Finding(f"an alert is still open: {alert['title']}")


@checker
def peer_alerts(history: History) -> Findings:
    alerts = [line for line in history["alert"] if line["alert"]["check"] == "peers"]
    for line in alerts:
        if line["alert"]["state"] != "raised":
            continue
        host, now, found = line["host"], line["t"], line["alert"]["found"]
        peer = found.split()[2]
        faults = history.faults_of({peer, host}, now - 70, now)
        # A node that has stood still itself must not blame its peers.
        causes = [
            fault
            for fault in faults
            if fault.kind != "load" and (fault.kind != "freeze" or fault.hosts != {host})
        ]
        if peer in CORE and not causes:
            yield Finding(f"{host} at {history.at(now)} has sent a false alert: {found}")
        later = [other["alert"] for other in alerts if other["t"] >= now]
        # The cause may be worded otherwise by then. A guest's home is gone with its alerts.
        ends = (it for it in later if it["state"] == "over")
        if host in CORE and not any(it["found"].split()[:4] == found.split()[:4] for it in ends):
            yield Finding(
                f"{host} has never ended its alert of {history.at(now)}: {found}",
                Allowance.FORGOTTEN_ALERT if _is_undone_by_a_restore(history, line) else None,
            )


def _is_undone_by_a_restore(history: History, alert: Line) -> bool:
    """Whether the node has raised *alert* between a copy of its home and the restore of that."""
    host = alert["host"]
    copies = (line["t"] for line in history["copied"] if line["host"] == host)
    restores = (it.start for it in history.faults if it.kind == "restore" and host in it.hosts)
    # The ledger gets an alert only at the observer's next look.
    periods = zip(copies, restores, strict=False)
    return any(copied <= alert["t"] <= restored + SAMPLE_S for copied, restored in periods)


@checker
def peer_health(history: History) -> Findings:
    ready = {line["life"]: line["t"] for line in history["ready"]}
    for health in history["health"]:
        host, now = health["host"], health["t"]
        said = " ".join(found for check, found in health["problems"] if check == "peers")
        for peer in CORE:
            faults = history.faults_of({peer, host}, now - 30, now)
            is_long_dead = any(
                fault.kind == "kill"
                and peer in fault.hosts
                and fault.start + 90 < now < min(fault.end - 10, _next_birth(history, peer, fault))
                and _listens_since(history, health, ready) < fault.start - 30
                for fault in faults
            )
            if f"{peer} " in said and not faults:
                yield Finding(f"{host} at {history.at(now)}, without a cause: {said}")
            elif is_long_dead and peer not in said:
                yield Finding(f"{host} at {history.at(now)} does not say that {peer} is down")


def _listens_since(history: History, health: Line, ready: dict[str, float]) -> float:
    """A node knows only the members that it has heard since its start, or its last full disk."""
    disks = (it for it in history.faults if it.kind == "disk" and health["host"] in it.hosts)
    return max([ready[health["life"]], *(it.end for it in disks if it.start < health["t"])])


def _next_birth(history: History, host: str, fault: Fault) -> float:
    """A node is heard from its start on, which can be long before its program is ready."""
    births = (line["t"] for line in history["born"] if line.get("host") == host)
    return min((t for t in births if t > fault.start), default=math.inf)
